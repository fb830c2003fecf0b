"""Time and memory of a snapshot and its restore, for states whose objects are shared.

Each state is measured at two sizes, each in a process of its own. The time is the least CPU time of three tries.
"""

import resource
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

import msgspec

import zraft
from zraft.machines.replicated.adapter import Adapter

COUNT, TRIES = 10_000, 3


@dataclass
class Version:
    """A link of a chain."""

    number: int
    text: str
    previous: Version | None


@dataclass
class Commit:
    """Every second commit is a merge."""

    number: int
    parents: list[Commit]


@dataclass
class Job:
    """All jobs hold the same table."""

    number: int
    table: dict[str, int]


class State(zraft.Replicated):
    """Has one of these filled."""

    versions: list[Version] = msgspec.field(default_factory=list)
    commits: list[Commit] = msgspec.field(default_factory=list)
    jobs: list[Job] = msgspec.field(default_factory=list)


def versions(count: int) -> State:
    """Return a chain of versions that hold `previous`."""
    made: list[Version] = []
    for number in range(count):
        made.append(Version(number, f"text {number}", made[-1] if made else None))
    return State(versions=made)


def commits(count: int) -> State:
    """Return commits with merges."""
    made: list[Commit] = []
    for number in range(count):
        made.append(Commit(number, made[-1 - number % 2 :]))
    return State(commits=made)


def jobs(count: int) -> State:
    """Return jobs that share a table of 1,000 entries."""
    table = {f"key{number}": number for number in range(1_000)}
    return State(jobs=[Job(number, table) for number in range(count)])


def measure(make: Callable[[int], State], count: int) -> tuple[float, float, int]:
    """Return the seconds, the peak memory of the process in MiB, and the snapshot's bytes."""
    machine, took_s = Adapter(State), []
    machine.state = make(count)
    for _ in range(TRIES):
        began = time.process_time()
        machine.restore(chunks := list(machine.snapshot()))
        took_s.append(time.process_time() - began)
    return min(took_s), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1_024, sum(map(len, chunks))


if __name__ == "__main__":
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        for state in (versions, commits, jobs):
            small, large = (pool.submit(measure, state, count).result() for count in (COUNT, 10 * COUNT))
            ratios = ", ".join(f"{more / less:.1f}x" for less, more in zip(small, large, strict=True))
            print(
                f"{COUNT:,} {state.__name__}: {small[0]:.2f} s, {small[1]:.0f} MiB, {small[2]:,} B;"
                f" ten times as many: {ratios}"
            )
