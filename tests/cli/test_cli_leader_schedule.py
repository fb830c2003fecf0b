"""When ``zraft leader --watch`` runs its command, in virtual time."""

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from zraft.admin.observe.leader import Leader
from zraft.cli.common.watch_command import RETRY_LOWER_MS, RETRY_UPPER_MS, RunSchedule

ONE, TWO, THREE = (Leader(f"n{number}", number, "") for number in (1, 2, 3))


def test_schedule_runs_once_per_leader():
    schedule = RunSchedule()
    assert (schedule.next(0), schedule.due_ms) == (None, None)
    schedule.changed(ONE, 5)
    assert schedule.due_ms == 5
    assert (schedule.next(5), schedule.next(6), schedule.running) == (ONE, None, ONE)
    assert schedule.ended(7, succeeded=True) is None
    assert (schedule.next(8), schedule.due_ms) == (None, None)
    schedule.changed(TWO, 9)
    assert schedule.next(9) == TWO


def test_schedule_skips_to_newest_leader_after_a_run():
    for succeeded in (True, False):
        schedule = RunSchedule()
        schedule.changed(ONE, 0)
        schedule.next(0)
        schedule.changed(TWO, 1)
        schedule.changed(THREE, 2)
        assert schedule.next(3) is None, "one at a time"
        assert schedule.ended(4, succeeded=succeeded) is None
        assert schedule.next(4) == THREE
        assert schedule.ended(5, succeeded=True) is None
        assert schedule.next(10**9) is None


def test_schedule_retries_with_growing_pauses():
    schedule = RunSchedule()
    schedule.changed(ONE, 0)
    now, pauses = 0.0, []
    for _ in range(8):
        assert schedule.next(now) == ONE
        pause = schedule.ended(now, succeeded=False)
        assert pause is not None and schedule.due_ms == now + pause
        assert schedule.next(now + pause - 1) is None
        pauses.append(pause)
        now += pause
    assert pauses == [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000, 30_000]
    assert (pauses[0], pauses[-1]) == (RETRY_LOWER_MS, RETRY_UPPER_MS)
    schedule.changed(TWO, now - 1)
    assert schedule.next(now - 1) == TWO, "a newer leader waits for nothing"
    assert schedule.ended(now, succeeded=False) == RETRY_LOWER_MS, "and starts again"


class Turns(RuleBasedStateMachine):
    """Leaders change, runs succeed or fail, time passes: the newest leader always gets a run."""

    def __init__(self) -> None:
        super().__init__()
        self.schedule = RunSchedule()
        self.now = 0.0
        self.term = 0
        self.runs: list[int] = []
        self.succeeded = 0

    @rule()
    def leader(self) -> None:
        self.term += 1
        self.schedule.changed(Leader("n", self.term, ""), self.now)

    @precondition(lambda self: self.schedule.running is None)
    @rule()
    def run_it(self) -> None:
        due = self.schedule.due_ms
        found = self.schedule.next(self.now)
        assert (found is not None) == (due is not None and due <= self.now)
        if found is not None:
            assert found.term == self.term, "never for an older leader after a newer one"
            self.runs.append(found.term)

    @precondition(lambda self: self.schedule.running is not None)
    @rule(succeeded=st.booleans())
    def end_it(self, succeeded: bool) -> None:
        assert self.schedule.next(self.now) is None, "one at a time"
        if succeeded:
            self.succeeded = self.runs[-1]
        self.schedule.ended(self.now, succeeded=succeeded)

    @rule(span=st.sampled_from([1, 1_000, 30_000]))
    def wait(self, span: int) -> None:
        self.now += span

    @invariant()
    def runs_follow_the_leaders(self) -> None:
        assert self.runs == sorted(self.runs)

    @invariant()
    def something_is_due_until_it_has_succeeded_for_the_newest(self) -> None:
        is_open = self.schedule.running is not None or self.schedule.due_ms is not None
        assert is_open or self.succeeded == self.term


TestTurns = Turns.TestCase
