"""The names of Unix sockets."""

import secrets
import socket


def has_abstract_names() -> bool:
    """Return whether a socket can have a name that is in no directory, and goes with the socket (unix(7))."""
    with socket.socket(socket.AF_UNIX) as probe:
        name = f"\0zraft-{secrets.token_hex(8)}".encode()
        try:
            probe.bind(name)
        except OSError:
            return False
        return bool(probe.getsockname() == name)
