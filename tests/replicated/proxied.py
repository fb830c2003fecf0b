"""A job queue for the tests of proxies, and a cluster that mounts it beside a machine with four methods."""

from collections.abc import Iterator
from contextlib import contextmanager

import msgspec

import zraft
from tests.support.cluster_rig import Cluster, temporary_cluster


class Job(msgspec.Struct):
    """What a worker gets."""

    number: int
    text: str


class Taken(ValueError):
    """There is such a job already."""


class Queue(zraft.Replicated):
    """Jobs that wait."""

    errors = (Taken,)
    waiting: list[Job] = []
    added: int = 0

    @zraft.command
    def add(self, text: str, *, once: bool = False) -> int:
        """Add a job, and return its number."""
        if once and self.has(text):
            raise Taken(text)
        self.added += 1
        self.waiting.append(Job(self.added, text))
        return self.added

    @zraft.command
    def take(self) -> Job | None:
        return self.waiting.pop(0) if self.waiting else None

    @zraft.command
    def clear(self) -> None:
        self.waiting, self.added = [], 0

    @zraft.query
    def count(self) -> int:
        return len(self.waiting)

    @zraft.query
    def has(self, text: str) -> bool:
        return any(job.text == text for job in self.waiting)

    def plain(self) -> None:
        """Do nothing."""


@contextmanager
def running() -> Iterator[Cluster]:
    """Start three nodes with the machines ``work`` and ``board``."""
    with temporary_cluster("zp") as made:
        machines = "{work: 'tests.replicated.proxied:Queue', board: 'tests.replicated.plain_machine:Board'}"
        made.environment["ZRAFT_MACHINES"] = machines
        made.run("cluster", "up", "--nodes", "3", "--detach")
        made.remember()
        yield made
        made.run("cluster", "down")
