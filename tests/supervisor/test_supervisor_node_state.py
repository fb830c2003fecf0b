"""The state of one supervised node, in virtual time and with a fake process."""

import errno
import itertools
import signal
from math import inf
from random import Random

from zraft.config.schema import Supervisor
from zraft.supervisor.node_state import Backoff, ManagedNode, State
from zraft.system.call_record import CallState
from zraft.wire.requests import Status


class FakeProcess:
    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self.last_error = ""
        self.signals: list[int] = []
        self.call = CallState()

    def signal(self, number: int) -> None:
        self.signals.append(number)

    def was_suspended(self) -> bool:
        return signal.SIGSTOP in self.signals

    def call_state(self) -> CallState:
        return self.call


class Story:
    """A node with a clock and its fake processes."""

    def __init__(self, hung_after_ms: float = 5_000) -> None:
        self.now = 0.0
        self.processes: list[FakeProcess] = []
        self.lines: list[str] = []
        self.spawn_error: OSError | None = None
        backoff = Backoff(200, 30_000, Random(7))
        self.node = ManagedNode(
            "n1", self._spawn, backoff, hung_after_ms=hung_after_ms, stop_ms=8_000, log=self.lines.append
        )
        self.node.start(self.now)

    def _spawn(self, node_id: str) -> FakeProcess:
        if self.spawn_error is not None:
            raise self.spawn_error
        self.processes.append(FakeProcess(100 + len(self.processes)))
        return self.processes[-1]

    @property
    def process(self) -> FakeProcess:
        return self.processes[-1]

    def die(self, code: int, words: str = "") -> None:
        self.process.returncode, self.process.last_error = code, words
        self.node.handle_exit(self.now)

    def answer(self, *, healthy: bool = True) -> None:
        status = Status("n1", "ipc://x", "follower", 1, "n2", None, 1, 1, 1, 0, 500, healthy, 1.0, self.process.pid)
        self.node.health.record(status, self.now)

    def live(self, ms: float, *, healthy: bool = True) -> None:
        for _ in range(int(ms // 500)):
            self.now += 500
            self.answer(healthy=healthy)
            self.node.tick(self.now)

    def delay(self) -> float:
        assert self.node.deadline_ms is not None
        return self.node.deadline_ms - self.now

    def come_back(self) -> None:
        self.now += self.delay()
        self.node.tick(self.now)
        assert self.node.state is State.RUNNING


def test_restart_delay_grows_with_each_crash():
    story = Story()
    delays = []
    for _ in range(4):
        story.die(-signal.SIGSEGV)
        assert story.node.state is State.BACKOFF
        delays.append(story.delay())
        story.come_back()
    assert all(later > 1.3 * earlier for earlier, later in itertools.pairwise(delays)), delays
    assert story.node.restarts == 4
    assert "killed by SIGSEGV" in story.lines[0]


def test_ten_healthy_seconds_reset_delay():
    story = Story()
    for _ in range(4):
        story.die(1)
        story.come_back()
    story.live(11_000)
    story.die(1)
    assert story.delay() <= 240


def test_nine_healthy_seconds_do_not_reset_delay():
    story = Story()
    for _ in range(4):
        story.die(1)
        story.come_back()
    story.live(9_000)
    story.die(1)
    assert story.delay() > 2_000


def test_unhealthy_moment_prevents_reset_of_delay():
    story = Story()
    for _ in range(4):
        story.die(1)
        story.come_back()
    story.live(6_000)
    story.live(500, healthy=False)
    story.live(6_000)
    story.die(1)
    assert story.delay() > 2_000


def test_killed_node_restarts_after_shortest_delay():
    story = Story()
    for _ in range(6):
        story.node.kill(story.now)
        assert signal.SIGKILL in story.process.signals
        story.die(-signal.SIGKILL)
        assert story.delay() == 200
        story.come_back()
    story.die(1)
    assert story.delay() <= 240


def test_kill_does_not_reset_delay():
    story = Story()
    for _ in range(4):
        story.die(1)
        story.come_back()
    story.node.kill(story.now)
    story.die(-signal.SIGKILL)
    assert story.delay() == 200
    story.come_back()
    story.die(1)
    assert story.delay() > 2_000


def test_configuration_and_storage_errors_are_permanent():
    for code, words in ((2, "n1: port 7101 is in use"), (5, "segment 3 is damaged")):
        story = Story()
        story.die(code, words)
        assert (story.node.state, story.node.reason) == (State.FAILED, words)
        assert story.node.deadline_ms is None
        assert words in story.lines[-1]
        story.now += 3_600_000
        story.node.tick(story.now)
        assert story.node.state is State.FAILED


def test_configuration_error_after_first_answer_is_retried():
    """For example, the address of the node is missing for a moment. Damage of its storage does not pass."""
    story = Story()
    story.answer()
    story.die(1)
    for _ in range(2):
        story.come_back()
        story.die(2, "cannot bind tcp://10.0.0.2:7101: no such address")
        assert (story.node.state, story.delay()) == (State.BACKOFF, 30_000)
        assert story.node.reason == "cannot bind tcp://10.0.0.2:7101: no such address"
    story.come_back()
    story.die(5, "segment 3 is damaged")
    assert story.node.state is State.FAILED


def test_failed_node_can_be_started():
    story = Story()
    story.die(2, "wrong")
    story.node.start(story.now)
    assert (story.node.state, story.node.reason, story.node.restarts) == (State.RUNNING, "", 0)


def test_used_up_disk_is_retried_every_thirty_seconds():
    story = Story()
    for _ in range(3):
        story.die(75, "cannot write segment 3: Disk quota exceeded")
        assert (story.node.state, story.delay()) == (State.BACKOFF, 30_000)
        story.come_back()
    story.die(1)
    assert story.delay() <= 240  # Those attempts did not raise the delay.


def test_stopped_node_stays_stopped():
    story = Story()
    story.node.stop(story.now)
    assert story.process.signals[0] == signal.SIGTERM
    story.die(0)
    assert story.node.state is State.STOPPED
    assert story.node.deadline_ms is None


def test_stop_during_backoff_cancels_restart():
    story = Story()
    story.die(1)
    story.node.stop(story.now)
    assert (story.node.state, story.node.deadline_ms) == (State.STOPPED, None)


def test_ignored_stop_leads_to_sigkill():
    story = Story()
    story.node.stop(story.now)
    story.now += 7_999
    story.node.tick(story.now)
    assert signal.SIGKILL not in story.process.signals
    story.now += 1
    story.node.tick(story.now)
    assert story.process.signals[-1] == signal.SIGKILL
    assert story.node.deadline_ms is None
    story.die(-signal.SIGKILL)
    assert story.node.state is State.STOPPED


def test_second_stop_does_not_extend_deadline():
    story = Story()
    story.node.stop(story.now)
    story.now += 5_000
    story.node.stop(story.now)
    assert story.delay() == 3_000


def test_restart_has_no_delay():
    story = Story()
    story.node.restart(story.now)
    story.die(0)
    assert (story.node.state, story.node.restarts, len(story.processes)) == (State.RUNNING, 1, 2)


def test_silent_node_is_restarted():
    story = Story(hung_after_ms=5_000)
    story.live(2_000)
    story.now += 5_000
    story.node.tick(story.now)
    assert signal.SIGKILL in story.process.signals
    assert "n1 is hung (no answer for 5.0 s)" in story.lines[-1]
    story.die(-signal.SIGKILL)
    assert (story.node.state, story.node.reason) == (State.BACKOFF, "hung")


def test_unhealthy_node_is_restarted():
    story = Story(hung_after_ms=5_000)
    story.live(2_000)
    story.live(4_500, healthy=False)
    assert signal.SIGKILL not in story.process.signals
    story.live(500, healthy=False)
    assert signal.SIGKILL in story.process.signals
    assert "unhealthy for 5.0 s" in story.lines[-1]


def test_first_answer_may_take_longer():
    story = Story(hung_after_ms=5_000)
    story.now += 29_000
    story.node.tick(story.now)
    assert story.process.signals == []
    story.now += 1_000
    story.node.tick(story.now)
    assert signal.SIGKILL in story.process.signals


def test_slow_start_does_not_count_as_unhealthy():
    """On a busy machine the first answer may come before the guard runs; a restart for that would never end."""
    story = Story(hung_after_ms=5_000)
    story.now += 20_000
    story.live(5_000, healthy=False)
    assert story.process.signals == []
    story.live(500, healthy=False)
    assert signal.SIGKILL in story.process.signals
    assert "unhealthy for 5.0 s" in story.lines[-1]


def test_pause_does_not_count_as_hung():
    story = Story(hung_after_ms=5_000)
    story.live(1_000)
    story.node.pause()
    assert (story.node.state, story.node.deadline_ms) == (State.PAUSED, None)
    story.now += 60_000
    story.node.tick(story.now)
    story.node.resume(story.now)
    assert story.process.signals == [signal.SIGSTOP, signal.SIGCONT]
    assert story.delay() == 5_000


def test_paused_node_can_be_stopped_and_killed():
    for end in (ManagedNode.stop, ManagedNode.kill, ManagedNode.restart):
        story = Story()
        story.node.pause()
        end(story.node, story.now)
        assert story.process.signals[-1] == signal.SIGCONT  # SIGTERM alone would take effect only after the pause.


def test_suspended_supervisor_does_not_restart_node():
    story = Story(hung_after_ms=5_000)
    story.live(1_000)
    story.now += 600_000
    story.node.health.reset_timeout(story.now)
    story.node.tick(story.now)
    assert story.process.signals == []


def test_failed_spawn_is_retried():
    story = Story()
    story.spawn_error = OSError(errno.EAGAIN, "Resource temporarily unavailable")
    story.die(1)
    first = story.delay()
    story.now += first
    story.node.tick(story.now)
    assert story.node.state is State.BACKOFF
    assert "Resource temporarily unavailable" in story.node.reason
    story.spawn_error = None
    story.come_back()


def test_aborted_node_stays_stopped():
    story = Story()
    story.node.abort(story.now)
    assert story.process.signals[0] == signal.SIGKILL
    story.die(-signal.SIGKILL)
    assert story.node.state is State.STOPPED


def killed_at(call, *, is_stopped=False):
    """Return when a silent node with that record is killed as hung; None if not within some minutes."""
    story = Story(hung_after_ms=5_000)
    story.answer()
    story.process.call = call
    story.process.signals += [signal.SIGSTOP] * is_stopped
    while story.now < 300_000 and signal.SIGKILL not in story.process.signals:
        story.come_back()
    return story.now if signal.SIGKILL in story.process.signals else None


def test_supervisor_waits_only_for_a_long_call():
    assert killed_at(CallState()) == 5_000
    assert killed_at(CallState(100, inf, 0, "own")) is None
    assert killed_at(CallState(100, inf, 0, "own"), is_stopped=True) == 5_000
    assert killed_at(CallState(4_990, inf, 0, "own")) == 5_000
    assert killed_at(CallState(100, 12_000, 0, "own")) == 15_000
    assert killed_at(CallState(ended_ms=4_990)) == 9_990


def test_longer_grace_counts_at_the_next_stop() -> None:
    story = Story()
    story.node.set_limits(Supervisor(), 40_000)
    story.node.stop(story.now)
    assert story.delay() == 40_000
