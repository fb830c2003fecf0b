"""The simulator's disk, with what tests of storage need to watch and to steer it.

Each operation that changes something has a crash point before and one after its effect; `crash_at` raises `Ended` at one
of them. What a power loss or a kill leaves is decided by `zraft.simulation.disk` alone.
"""

import random
from collections import Counter

import pytest

from zraft.simulation.disk import Disk, DiskFile, Ended
from zraft.simulation.plan import POWER_FAULTS

AFTER_CRASHES = [
    pytest.param(each, marks=() if each in ("torn", "kill") else pytest.mark.thorough)
    for each in (*POWER_FAULTS, "kill")
]
"""The kinds of power loss, and ``kill``, which ends only the process, as parameters of a test."""


def _with_crash_point_after(operation):
    def run(self, *arguments):
        operation(self, *arguments)
        self.pass_point()

    return run


class CrashFile(DiskFile):
    """An open file of a `CrashFS`."""

    pwritev = _with_crash_point_after(DiskFile.pwritev)
    truncate = _with_crash_point_after(DiskFile.truncate)
    datasync = _with_crash_point_after(DiskFile.datasync)

    def pass_point(self) -> None:
        self._disk.pass_point()

    def close(self) -> None:
        self._disk.open_files -= 1


class CrashFS(Disk):
    """A disk that notes its operations, counts open files, and fails with any error."""

    def __init__(self) -> None:
        super().__init__("n1", Counter())
        self.log: list[tuple[str, str]] = []
        """Every operation that changes something, and the file's name."""
        self.points = 0
        """Crash points passed."""
        self.crash_at: int | None = None
        self.fail: dict[str, int] = {}
        """The error number with which the next call of an operation fails."""
        self.open_files = 0
        self.locked_by_another = False

    rename = _with_crash_point_after(Disk.rename)
    unlink = _with_crash_point_after(Disk.unlink)
    sync_directory = _with_crash_point_after(Disk.sync_directory)

    def open(self, path: str, *, create: bool = False) -> CrashFile:
        self.may_fail("open", path)
        super().open(path, create=create)
        if create:
            self.pass_point()
        self.open_files += 1
        return CrashFile(self, self.visible[path], path)

    def mkdir(self, path: str) -> None:
        self.may_fail("mkdir", path)  # Also for the root, and for a directory that exists.
        if path and not self.exists(path):
            super().mkdir(path)
            self.pass_point()

    def lock(self, path: str) -> bool:
        return super().lock(path) and not self.locked_by_another

    def begin(self, operation: str, path: str) -> None:
        self.pass_point()
        self.log.append((operation, path))
        self.may_fail(operation, path)

    def may_fail(self, operation: str, path: str) -> None:
        if operation in self.fail:
            raise self.error(self.fail.pop(operation), path)

    def pass_point(self) -> None:
        self.points += 1
        if self.points == self.crash_at:
            raise Ended

    def after_power_loss(self, kind: str, seed: int = 0) -> CrashFS:
        drawn = random.Random(seed)
        return super().after_power_loss(
            kind, drawn, keeps_sizes=kind in ("keep_sectors", "torn") and drawn.random() < 0.5
        )

    def _blank(self) -> CrashFS:
        return CrashFS()
