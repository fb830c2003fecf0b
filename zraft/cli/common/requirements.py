"""Checks of the Python interpreter, the system and the ZeroMQ library."""

import select
import sys

import zmq

from zraft.errors import ConfigError
from zraft.system import resources

FILES_MIN = 128
"""A node has about 40 open files, and one more for each client and monitor."""
LIBZMQ_MIN = (4, 3, 3)
"""Older versions lose messages when a peer reconnects under the same name, and can be crashed from the network."""


def check_python() -> None:
    """Raise ConfigError if the interpreter removes assertions."""
    if sys.flags.optimize:
        raise ConfigError(
            "python -O removes the assertions that keep data safe; run without it (and without PYTHONOPTIMIZE)"
        )


def check_system() -> None:
    """Raise ConfigError if nodes cannot run here."""
    if sys.maxsize < 1 << 32:
        raise ConfigError("this Python has 32 bits; nodes need a 64-bit system")
    if not hasattr(select, "poll"):
        raise ConfigError("this Python was built without select.poll, as some for macOS are; use that of python.org")


def check_file_limit() -> None:
    """Raise the limit of open files; raise ConfigError if even the highest one is too low for a node."""
    most = resources.raise_file_limit()
    if most < FILES_MIN:
        raise ConfigError(
            f"this process may open {most} files, and a node needs {FILES_MIN}; raise the hard limit:"
            " ulimit -Hn, or LimitNOFILE= of systemd"
        )


def check_libzmq() -> None:
    """Raise ConfigError if the ZeroMQ library is too old."""
    if zmq.zmq_version_info() < LIBZMQ_MIN:
        raise ConfigError(
            f"libzmq {zmq.zmq_version()} is too old; 4.3.3 or later is needed: pip install --upgrade pyzmq"
        )
