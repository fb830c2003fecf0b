"""Passes the settings that a cluster runs with from its supervisor to a gateway.

A gateway may be loaded long after the nodes, when the file has an edit that no restart has applied. So it inherits the
settings in a file without a name, whose descriptor is in a variable. An older gateway ignores that variable.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec

from zraft.config import Config
from zraft.system.descriptors import nameless_file

VARIABLE = "_ZRAFT_CONFIG_FD"


@contextmanager
def offered(config: Config) -> Iterator[int]:
    """Yield a descriptor from which one child can read `config`; raises OSError."""
    with open(nameless_file("zraft-config"), "w", encoding="ascii") as file:
        json.dump(msgspec.to_builtins(config), file)  # msgspec's own JSON refuses a path that is not UTF-8.
        file.seek(0)
        yield file.fileno()


def take() -> Config | None:
    """Return the settings that the supervisor has passed to this process; None if there are none."""
    descriptor = os.environ.pop(VARIABLE, None)
    if descriptor is None:
        return None
    with open(int(descriptor), encoding="ascii") as file:
        return msgspec.convert(json.load(file), Config)
