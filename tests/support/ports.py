"""Free TCP ports for tests that must know a port before it is bound.

The system gives outgoing connections, and whoever binds port 0, the ports from 32768 up. One that was free a moment ago may be taken there.
So these ports are lower, and each process of a test run has a range of its own, in which no port is used twice.
"""

import os
import socket
from itertools import cycle

FIRST, COUNT = 10_240, 4_000
_worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 5
_ports = cycle(range(FIRST + _worker * COUNT, FIRST + (_worker + 1) * COUNT))


def free_port(host: str = "127.0.0.1") -> int:
    """Return a port that no process listens on."""
    while True:
        port = next(_ports)
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host, port))
            except OSError:
                continue
            return port


def free_ports_in_a_row(count: int) -> int:
    """Return the first of so many free ports."""
    ports = [free_port() for _ in range(count)]
    while ports[-1] - ports[-count] != count - 1:
        ports.append(free_port())
    return ports[-count]
