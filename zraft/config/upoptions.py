"""What `zraft cluster up` adds to its nodes' configuration: defaults, and the flags that the file does not keep.

The nodes get both in one private variable. Ordinary variables would beat the file, and so hide later edits
from a restart.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from zraft.config.schema import HookProgram
from zraft.config.settings import Layer, Settings

VARIABLE = "_ZRAFT_UP"
DEFAULT_OF_UP = "default of zraft cluster up"
"""The origin of such a default."""
LEADER_MODE = "hooks.leader.mode"
FLAGS = {"hooks.leader": "--leader-script", "hooks.follower": "--follower-script", LEADER_MODE: "--leader-mode"}


class Additions(NamedTuple):
    """The defaults and flags of one ``zraft cluster up``."""

    flags: Mapping[str, str] = {}
    """Values by the keys of `FLAGS`. They beat variables."""
    defaults: Mapping[str, str] = {}
    """Values of options that nothing else sets."""
    env_file: str | None = None
    """The file of ``--env-file``, so that a restart can tell of an edit."""

    @classmethod
    def of(cls, env: Mapping[str, str]) -> "Additions":
        """Return the additions that an environment carries."""
        return cls(*json.loads(env.get(VARIABLE) or "[]"))

    def added_to(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return an environment that carries these additions, and no others."""
        return {**env, VARIABLE: json.dumps(self)}

    def put_flags(self, settings: Settings) -> None:
        """Set what the flags say. A script that has this path already keeps its arguments."""
        for key, value in self.flags.items():
            before = settings.values.get(key)
            if key == LEADER_MODE:
                _put_mode(settings, value)
            elif not (isinstance(before, HookProgram) and before.run[0] == value):
                settings.put(key, value, Layer(FLAGS[key], Path("/"), strict=False))

    def put_defaults(self, settings: Settings) -> None:
        """Set the options that still have no value."""
        for key, value in self.defaults.items():
            if settings.values[key] is None:
                settings.values[key], settings.origins[key] = value, DEFAULT_OF_UP


def _put_mode(settings: Settings, mode: str) -> None:
    leader = settings.values["hooks.leader"]
    if leader is None:
        settings.mistakes.append("--leader-mode: there is no leader script; add --leader-script")
        return
    program = HookProgram((leader,)) if isinstance(leader, str) else leader
    settings.values["hooks.leader"] = msgspec.structs.replace(program, mode=mode)
    settings.origins[LEADER_MODE] = FLAGS[LEADER_MODE]
