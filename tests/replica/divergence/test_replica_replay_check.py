"""The check of the replay with a digester that takes its time."""

from collections.abc import Callable

import zraft
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.state import Machines
from zraft.replica.divergence.replay_check import WITHIN_MS, ReplayCheck
from zraft.replica.environment import InstantDigester
from zraft.wire.comparison import Digests

OTHER = Digests(0, {"own": b"another"})


class Counter(zraft.Replicated):
    value: int = 0


class Slow(InstantDigester):
    is_done = False

    def begin(self, at: int, make: Callable[[], Digests]) -> None:
        super().begin(at, make)
        self.is_done = False

    def take(self) -> Digests | None:
        return super().take() if self.is_done else None

    def finish(self) -> None:
        self.is_done = True


def made(before: Digests | None) -> tuple[ReplayCheck, Slow, list[str]]:
    machines, digester, lines = Machines({"own": Adapter(Counter)}), Slow(), []
    machines.own.replace(machines.own.offered)
    return ReplayCheck(machines, digester, before, lambda level, line: lines.append(line)), digester, lines


def test_warning_comes_when_the_digests_are_ready() -> None:
    check, digester, lines = made(OTHER)
    check.compare(0)
    check.turn(1)
    assert check.is_comparing and not check.warnings
    digester.finish()
    check.turn(2)
    assert not check.is_comparing and lines == check.warnings and "another state" in lines[0]


def test_comparison_that_never_ends_is_given_up() -> None:
    check, _, lines = made(OTHER)
    check.compare(0)
    check.turn(WITHIN_MS)
    assert not check.is_comparing and not check.warnings
    assert lines == ["the replay of the log is not checked: this node did not finish in time"]


def test_stop_during_the_comparison_keeps_the_earlier_digests() -> None:
    for is_in_time in (False, True):
        check, digester, _ = made(OTHER)
        check.compare(0)
        assert check.digests(digester.finish if is_in_time else lambda: None) is None
        assert bool(check.warnings) == is_in_time


def test_stop_does_without_late_digests_and_says_so() -> None:
    check, digester, lines = made(None)
    assert check.digests(digester.finish).machines.keys() == {"own"} and not lines
    assert check.digests(lambda: None) is None
    assert lines == ["the next replay of the log is not checked: this node did not finish in time"]
