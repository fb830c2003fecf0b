"""The explorer: no order of events makes two leader scripts overlap, and a broken rule gives a shortest trace."""

from math import inf

import pytest
from msgspec.structs import replace

from tests.explorer.host import Host, Situation, settings_of
from tests.explorer.search import DAEMON, FAILED_STOP, SHORT, Bounds, explore
from zraft.config.job.definition import Mode
from zraft.hooks.guard.run_queue import RunQueue
from zraft.replica.job.last_holder import LastHolder
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.replica.job.power_off import PowerOff
from zraft.replica.job.stop_memory import StopMemory
from zraft.wire.job_stop import Stop
from zraft.wire.script_lease import Claim, Pause, entry_data


@pytest.mark.parametrize("mode", [Mode.SERVICE, Mode.ONESHOT])
def test_scripts_do_not_overlap_in_three_terms_without_faults(mode: Mode) -> None:
    result = explore(Bounds(mode, ticks=0, faults=0))
    assert (result.trace, result.serving) == ([], {1, 2, 3})


@pytest.mark.parametrize("has_follower", [True, False])
def test_no_lease_is_requested_while_the_script_of_a_pause_is_still_ending(has_follower: bool) -> None:
    """The long form found this overlap: the next leader got the notice of the unused new lease, and started at once."""
    settings = settings_of("a", Mode.SERVICE)
    host = Host(settings if has_follower else replace(settings, programs={"leader": settings.programs["leader"]}))
    raft, log = host.node.raft, []

    def step(event, *arguments):
        event(*arguments)
        host.settle()
        while host.script and host.script.order["event"] == "follower":
            step(host.end_script, 0)

    def commit(data):
        log.append((raft.term, data))
        step(host.learn, raft.term, "a", tuple(log))

    step(host.learn, 1, "a", ())
    commit(raft.proposal)
    commit(entry_data(Pause(paused=True)))
    step(host.learn, 2, "a", tuple(log))
    step(host.tick)
    step(host.tick)
    commit(entry_data(Pause(paused=False)))
    assert host.script.reason and raft.proposal is None
    step(host.end_script, None)
    assert raft.proposal is not None


def test_leader_that_does_not_wait_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaseHolder, "free_from", lambda self: 0)
    trace = [" ".join(line.split()) for line in explore(Bounds(Mode.SERVICE, ticks=2, faults=1)).trace]
    assert trace == [
        "0 s a: wins term 1",
        "0 s a: its lease is committed a runs leader",
        "0 s b: wins term 2 a runs leader",
        "0 s b: its lease is committed a runs leader, b runs leader",
    ]


def test_no_script_runs_between_the_proof_of_a_stop_and_a_start() -> None:
    purpose = Situation.STOP_BY_NOTICE, Situation.STOP_WITHOUT_LEASE, Situation.START
    assert explore(Bounds(Mode.SERVICE, ticks=0, faults=0, terms=2, stops=2, purpose=purpose)).trace == []


def test_success_at_the_commit_of_a_stop_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaseHolder, "stopped_from", lambda self: 0 if self._machines.lease_state.is_stopped else inf)
    trace = [" ".join(line.split()) for line in explore(Bounds(Mode.SERVICE, ticks=0, faults=0, stops=1)).trace]
    assert trace[2:] == ["0 s a: the operator stops the job a runs leader, the stop is proved"]


def test_no_service_starts_beside_one_whose_stop_has_failed() -> None:
    purpose = Situation.NOTICE, Situation.REPORT, Situation.FAILED_STOP
    assert explore(Bounds(Mode.ONESHOT, ticks=0, faults=1, terms=2, power_off="block", purpose=purpose)).trace == []


def test_daemon_outlasts_its_follower_hook_but_not_the_lease() -> None:
    purpose = Situation.PARKED_BY_ORDER, Situation.PARKED_BY_DEADLINE, Situation.KILLED_DAEMON, Situation.NOTICE
    assert explore(DAEMON._replace(ticks=1, purpose=purpose)).trace == []


def test_failed_stop_blocks_until_a_retry_succeeds() -> None:
    purpose = Situation.BLOCK, Situation.REPAIRED_STOP, Situation.END_OF_BLOCK
    assert explore(DAEMON._replace(ticks=2, purpose=purpose)).trace == []


def test_daemon_that_is_not_parked_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RunQueue, "launched", lambda self: None)
    trace = explore(DAEMON).trace
    assert len(trace) == 2 and trace[-1].endswith("but its daemon is signalled before the follower hook has run")


def test_failure_that_does_not_block_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LastHolder, "failure", "")
    assert explore(DAEMON._replace(faults=1)).trace[-1].endswith("but time ends its wait after a failure")


def test_power_off_that_is_due_at_once_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PowerOff, "_due_at", lambda self, lease, elected_at: elected_at)
    trace = explore(Bounds(Mode.ONESHOT, ticks=0, faults=0, terms=2, power_off="block")).trace
    assert trace[-1].endswith("b runs power_off, but no quorum has answered since the hook became due")


def test_planned_stop_overlaps_with_nothing() -> None:
    purpose = Situation.CUT_BY_DEADLINE, Situation.RESTART, Situation.WAIT
    assert explore(Bounds(Mode.SERVICE, ticks=2, faults=0, terms=2, finishes=1, purpose=purpose)).trace == []


def test_time_proves_no_stop_of_the_leaders_own_unbounded_lease() -> None:
    host = Host(settings_of("a", Mode.SERVICE))
    lease = Claim(1, b"a", b"b").entry("a", 2_000)
    changes = map(entry_data, (Pause(paused=True), Pause(paused=False), Stop()))
    host.learn(2, "a", tuple((1, data) for data in (lease, *changes)))
    assert host.node.lease.free_from() < host.node.lease.stopped_from() == inf


def test_search_that_misses_its_purpose_fails() -> None:
    with pytest.raises(AssertionError, match="has not reached: renewal"):
        explore(Bounds(Mode.SERVICE, ticks=1, faults=0, terms=1, purpose=(Situation.RENEWAL,)))


def test_restart_that_releases_the_lease_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def restart_by_the_order_end(host: Host) -> None:
        host.tell({"kind": "end"})
        if host.script:
            host.end_script(None)
            host.tell({"kind": "end"})
        host.node.lease.restart()

    monkeypatch.setattr(Host, "restart_script", restart_by_the_order_end)
    assert "the operator restarts the script" in " ".join(explore(Bounds(Mode.SERVICE, 0, faults=1, terms=2)).trace)


# The long tests come last: the check of a planted bug has limited time, and must reach the quick ones.
@pytest.mark.long
@pytest.mark.parametrize("bounds", SHORT, ids=lambda bounds: "-".join(map(str, bounds[:-1])))
def test_scripts_do_not_overlap_in_the_short_form(bounds: Bounds) -> None:
    result = explore(bounds)
    assert not result.trace, "\n".join(result.trace)
    assert result.serving == {*range(1, bounds.terms + 1)}


@pytest.mark.long
def test_automatic_restart_in_a_pause_overlaps_with_nothing() -> None:
    purpose = Situation.AUTOMATIC_RESTART, Situation.RESTART_OF_A_FOLLOWER
    result = explore(Bounds(Mode.SERVICE, ticks=0, faults=2, terms=2, restarts=True, purpose=purpose))
    assert (result.trace, result.serving) == ([], {1, 2})


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "method", "event"), [(StopMemory, "save", "the node restarts"), (LastHolder, "relayed", "a third node")]
)
def test_failure_that_is_not_stored_or_not_passed_on_is_found(monkeypatch, owner, method, event) -> None:
    monkeypatch.setattr(owner, method, lambda *arguments: None)
    trace = explore(FAILED_STOP).trace
    assert event in " ".join(trace) and trace[-1].endswith("but time ends its wait after a failure")
