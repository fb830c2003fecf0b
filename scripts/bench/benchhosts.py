"""Runs a cluster on three hosts of the tests' bridge, for the benchmarks."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from tests.promises.promises_bridge import Bridge, Machine
from tests.promises.promises_hosts import this_host
from tests.support.sandbox import Sandbox, sandbox


@contextmanager
def joined_hosts(*flags: str) -> Iterator[tuple[Bridge, list[Machine]]]:
    """Give a new bridge and its hosts, after ``zraft init`` and ``zraft join`` with these flags."""
    with sandbox("zb") as path, this_host(Sandbox.with_tmp(path)) as here:
        bridge = Bridge(here)
        first, *others = hosts = [bridge.machine(name) for name in "abc"]
        token = re.findall(r"zraft1\w+", first.zraft("init", "--listen", f"tcp://{first.address}:7100", *flags))[0]
        for host in others:
            host.zraft("join", token, "--listen", f"tcp://{host.address}:7100", *flags)
        yield bridge, hosts
