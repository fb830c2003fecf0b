"""The processes of a program of supervisord, which that may lose.

supervisord knows only a program's main process, and forgets even that if it is killed. The main process leads a process
group. That group is noted in a file of the node, so that the follower hook finds it too.
"""

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from zraft.managed.service import ManagerError
from zraft.system import procfs


class Group(NamedTuple):
    """A process group. The fields after `leader` tell it from a later one with the same number."""

    leader: int
    session: int
    started: int
    boot: str

    @classmethod
    def led_by(cls, pid: int) -> Group | None:
        """Return the group of a main process; None if that has ended already."""
        try:
            session = os.getsid(pid)
        except ProcessLookupError:
            return None
        leader = procfs.processes().get(pid)
        return cls(pid, session, leader.started if leader else 0, procfs.boot_id())

    @classmethod
    def noted_in(cls, file: Path) -> Group | None:
        """Return the group that was noted since the boot. Without ``/proc``, there is no telling."""
        with suppress(FileNotFoundError, json.JSONDecodeError):  # A power cut may leave an empty file.
            group = cls(*json.loads(file.read_text()))
            if group.boot == procfs.boot_id() != "":
                return group
        return None

    def note_in(self, file: Path) -> None:
        """Write the file."""
        file.write_text(json.dumps(self))

    def is_alive(self) -> bool:
        """Return whether a process of the group runs."""
        if not self.send(0):
            return False
        if not procfs.is_mounted():
            return True
        running = procfs.processes()
        if self.leader in running:
            return running[self.leader].started == self.started
        return any(map(self._has, running))

    def send(self, signal: int) -> bool:
        """Send a signal to the group; return whether that has a process."""
        try:
            os.killpg(self.leader, signal)
        except ProcessLookupError:
            return False
        except PermissionError as error:
            if signal:
                raise ManagerError(f"this user may not signal the process group {self.leader}") from error
        return True

    def _has(self, pid: int) -> bool:
        try:
            return (os.getpgid(pid), os.getsid(pid)) == (self.leader, self.session)
        except ProcessLookupError:
            return False
