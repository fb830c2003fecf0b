"""``--leader-script``, ``--follower-script`` and ``--leader-mode``: a run directory keeps them in its file."""

import os
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from zraft import config
from zraft.config.hooklist import set_programs
from zraft.config.loading import load_file_alone
from zraft.config.upoptions import FLAGS, LEADER_MODE, Additions


class Scripts(NamedTuple):
    """The leader and the follower script, and the mode of the first; None for what is not given."""

    leader: Path | None = None
    follower: Path | None = None
    mode: str | None = None

    def absolute(self) -> "Scripts":
        """Return the same with absolute paths."""
        leader, follower = (path and Path(os.path.abspath(path)) for path in (self.leader, self.follower))
        return Scripts(leader, follower, self.mode)

    @property
    def by_key(self) -> dict[str, str]:
        """What is given, by its key in the configuration."""
        return {key: str(value) for key, value in zip(FLAGS, self, strict=True) if value is not None}

    @property
    def words(self) -> str:
        """The flags for a command line, each after a blank."""
        return "".join(f" {FLAGS[key]} {shlex.quote(value)}" for key, value in self.by_key.items())

    def save(self, file: Path) -> tuple[str, ...]:
        """Write the scripts into a configuration file, if its format allows that.

        Returns a note for each script whose arguments are dropped.
        """
        if not any(self):
            return ()
        paths = {event: path for event, path in (("leader", self.leader), ("follower", self.follower)) if path}
        before = load_file_alone(str(file)).hooks
        is_saved = set_programs(file, paths, self.mode and str(self.mode))
        return tuple(
            f"note: {event} script: {path} replaces {shlex.join(old.run)} in {file}"
            for event, path in paths.items()
            if is_saved and (old := before.program(event)) and old.run[1:] and old.run[0] != str(path)
        )

    def unkept(self, file: Path, environment: Mapping[str, str]) -> dict[str, str]:
        """Return a note, by key, for each flag that a start without flags would not follow."""
        if not any(self):
            return {}
        plain, notes = config.load(file, env=Additions().added_to(environment)), {}
        for key, value in self.by_key.items():
            event = key.split(".")[1]
            program = plain.hooks.program(event)
            words = () if program is None else (program.mode or "none",) if key == LEADER_MODE else program.run
            if words[:1] != (value,):
                what, other = "mode" if key == LEADER_MODE else "script", shlex.join(words) or "none"
                variable = plain.origins.get(f"hooks.{event}")
                why = (
                    f"but without the flag, {variable} beats the file, and"
                    if variable
                    else f"for this start only; {file}"
                )
                notes[key] = f"note: {event} {what}: {value}, {why} names {other}"
        return notes
