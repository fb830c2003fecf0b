"""What the commands say and do while the job waits for its last node, and after a kill. No processes."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.hooks.scheduler_rig import established, following, scheduler
from tests.job.history_events import DONE, START, event, runs_of, script
from tests.replica import job_situations as situations
from tests.replica.virtual_service import Service, pair
from zraft.admin.job import kills, polling, standby_cleanups
from zraft.admin.job.assumed_stop import AssumedStop
from zraft.admin.job.handover import CLEANUP_S, handover_note, patience_s
from zraft.admin.job.kills import Kills, kill_notes, silent_in
from zraft.admin.job.remains import Kind, remains
from zraft.admin.job.removal import awaited_holder_warning
from zraft.admin.job.standby_cleanups import able_nodes
from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.verdict import judge
from zraft.cli.job.history import _keys, table
from zraft.cli.status import _enforce
from zraft.client.observe.event_log import Past
from zraft.client.observe.finish_watch import OBSTACLE_S, FinishWatch
from zraft.client.observe.ready_wait import awaited_run, drain_notes
from zraft.errors import ZraftError
from zraft.hooks.guard.run_queue import CANNOT_KILL
from zraft.hooks.restart_policy import OnFailure
from zraft.job.state.job_state import job_state
from zraft.monitor.timeline import happenings
from zraft.replica.log_text import hook_line
from zraft.wire.event_types import HookEvent
from zraft.wire.fitness import WOULD_BLOCK
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.readiness import Readiness
from zraft.wire.requests import CleanUp, JobStopRequest
from zraft.wire.script_lease import HostLoss

WAY_OUT = "Run: zraft job start --assume-stopped n1"
FAILED = PowerOffView("n1", HolderState.STOP_FAILED, "exit code 1")
KILLED = {"reason": "replaced", "exit_code": 0, "needed_sigkill": True}
WORD = event("b", 21, "job", 2, what="assumed_stopped", node="a")


@pytest.fixture(scope="module")
def waiting():
    """Return the statuses of a cluster in which n2 leads, and waits for the partitioned n1."""
    return situations.cut()


def with_lease(statuses, **fields):
    return statuses | {"n2": replace(statuses["n2"], script_lease=replace(statuses["n2"].script_lease, **fields))}


def with_condition(statuses, node, **fields):
    return statuses | {node: replace(statuses[node], condition=replace(statuses[node].condition, **fields))}


def said(statuses):
    return " ".join(line.strip() for line in judge(statuses).lines())


@pytest.mark.parametrize(
    ("holder", "text", "has_way_out"),
    [
        (FAILED, "the follower hook failed on n1: exit code 1", True),
        (replace(FAILED, state=HolderState.SILENT), "start n1 again", True),
        (replace(FAILED, failure=CANNOT_KILL), "has not ended on n1: a process of the job belongs to another", True),
        (PowerOffView("n1", HolderState.SILENT, starts_in_ms=10_001), "n2 starts the job in 11 s", True),
        (PowerOffView("n1", HolderState.SILENT, starts_in_ms=10_000), "n2 starts the job in 10 s", False),
        (PowerOffView("n1", HolderState.SILENT, due_in_ms=2_000), "n2 powers off n1 in 2 s", False),
        (PowerOffView("n1", HolderState.STOPPING), "The job may be down", False),
    ],
)
def test_way_out_is_shown_only_after_a_failure_or_for_a_long_silence(waiting, holder, text, has_way_out):
    statuses = with_lease(waiting, power_off=holder, free_in_ms=None)
    assert text in said(statuses)
    assert (WAY_OUT in said(statuses), WAY_OUT in handover_note(statuses)) == (has_way_out, has_way_out)
    is_asked = holder.state == HolderState.POWER_OFF_FAILED or not (
        holder.failure or holder.state == HolderState.STOPPING
    )
    assert ("may still run on n1" in awaited_holder_warning(statuses, ["n1"])) is is_asked


@pytest.mark.parametrize(("left_ms", "has_way_out"), [(60_000, True), (8_000, False)])
def test_long_lease_without_a_blocking_hook_has_the_way_out_too(waiting, left_ms, has_way_out):
    assert (WAY_OUT in said(with_lease(waiting, power_off=None, free_in_ms=left_ms))) is has_way_out


def test_drain_ends_with_the_way_out(waiting):
    statuses = with_lease(waiting, power_off=FAILED)
    with pytest.raises(ZraftError, match=f"n1 is drained, but the job cannot start.*{WAY_OUT}"):
        list(drain_notes("n1", awaited_run(statuses, 0, "n1"), statuses))


@pytest.mark.parametrize(("due_in_ms", "gives_up"), [(None, True), (9_000, False)])
def test_commands_give_a_failed_stop_a_moment_unless_a_power_off_is_due(waiting, due_in_ms, gives_up):
    statuses = with_lease(waiting, power_off=replace(FAILED, state=HolderState.SILENT, due_in_ms=due_in_ms))
    watch = FinishWatch()
    watch.take(statuses, 0)
    assert not watch.obstacle
    watch.take(statuses, OBSTACLE_S)
    assert watch.obstacle.endswith(WAY_OUT) is gives_up


def test_transfer_waits_long_only_for_processes_that_may_need_a_kill(waiting):
    waiting = waiting | {"n1": replace(waiting["n1"], host_loss=HostLoss(89_000, ""))}
    stopping = with_lease(waiting, power_off=PowerOffView("n1", HolderState.STOPPING))
    assert patience_s(stopping) == CLEANUP_S
    with_processes = with_condition(stopping, "n1", has_unfinished_run=True)
    assert patience_s(with_processes) == 89
    assert patience_s(with_lease(with_processes, power_off=FAILED)) == 0
    assert patience_s(situations.running()) == 0


def test_word_is_for_the_named_node_and_each_new_leader(waiting):
    assumed = AssumedStop("n1", 1)
    assert [each.node for each in assumed._untold(waiting)] == ["n1", "n2"]
    assumed._told = {(each.node, each.pid, each.term) for each in waiting.values()}
    assert [*assumed._untold(waiting)] == []
    elected_again = replace(waiting["n2"], term=9)
    assert [*assumed._untold(waiting | {"n1": None, "n2": elected_again})] == [elected_again]


@pytest.mark.parametrize(
    "record",
    [
        WORD,
        script(21, "skipped", event="follower", seq=5, reason="assumed_stopped"),
    ],
)
def test_history_marks_the_run_that_was_assumed_stopped(record):
    first, second = runs_of([*START, DONE, record, script(25, "started", "a", 2, seq=8)])
    assert (_keys(first)["assumed_stopped"], second.assumed_stopped) == (True, False)
    assert "assumed stopped by command" in str(table([first]))


def test_monitor_names_the_node_of_the_word():
    assert "job assumed to be stopped on a by command" in [each.text for each in happenings([WORD])]


def test_kills_are_not_asked_of_a_silent_node(monkeypatch):
    read_past = Mock(return_value=Past([[*START, script(9, "killed", **KILLED)]], [], []))
    monkeypatch.setattr(kills, "read_past", read_past)
    monkeypatch.setattr(kills.Topology, "of", lambda config: Mock(endpoints={"n1": "one", "n2": "two"}))
    assert len(Kills().reported(None, silent_in(situations.running() | {"n2": None}))) == 1
    assert read_past.call_args.args[1] == {"n1": "one"}


def test_sigkill_is_in_the_note_the_history_the_monitor_and_the_log():
    events = [*START, script(9, "killed", **KILLED)]
    (note,) = kill_notes(events, with_stop_grace=False)
    assert "on a, so zraft ended it with SIGKILL" in note
    assert "needed SIGKILL" in _keys(runs_of(events)[0])["reason"]
    assert "job ended: needed SIGKILL" in [each.text for each in happenings(events)]
    level, line = hook_line(HookEvent(hook="", seq=1, event="leader", term=1, state="killed", **KILLED))
    assert level == "WARNING" and line.endswith("needed SIGKILL")


def test_only_kills_that_no_other_note_reports_get_one():
    assert not [*kill_notes([*START, DONE], with_stop_grace=True)]
    expired = [*START, script(9, "killed", grace_expired=True, **KILLED)]
    assert [len([*kill_notes(expired, with_stop_grace=each)]) for each in (False, True)] == [0, 1]


@pytest.mark.parametrize(("on_failure", "warns"), [(OnFailure.BLOCK, True), (OnFailure.RETRY, False)])
def test_follower_hook_that_fails_at_the_start_is_said_to_block_later(on_failure, warns):
    service = Service(10, 1, 0, on_failure=on_failure, failing=("follower",))
    service.run(3_000)
    assert (WOULD_BLOCK in service.statuses()["n2"].warnings) is warns


def test_standby_runs_its_follower_hook_on_request_and_then_follows_the_leader():
    service = pair()
    service.call(service.led(), JobStopRequest(0, True, ""))
    service.run(2_000)
    guard = service["n2"].guard
    before = len(guard.told)
    guard.slow = ("follower",)
    guard.failing = ("leader_changed",)
    service.call(service["n2"], CleanUp(0))
    service.run(100)
    assert service.statuses()["n2"].condition.runs_role_hook
    assert [(each.node, each.kind) for each in remains(job_state(service.statuses()).facts)] == [
        ("n2", Kind.FOLLOWER_UNFINISHED)
    ]
    guard.script_ends(0)
    service["n2"].turn()
    service.run(1_000)
    assert guard.told[before:] == ["follower", "leader_changed"]
    assert service.variables("n2", "leader_changed", "LEADER")[-1] == "n1"
    condition = service.statuses()["n2"].condition
    assert (condition.runs_role_hook, condition.leader_changed_failure) == (False, "")


def test_node_with_the_job_ignores_the_request_for_a_cleanup():
    service = pair()
    before = [*service["n1"].guard.told]
    service.call(service["n1"], CleanUp(0))
    service.run(1_000)
    assert service["n1"].guard.told == before
    assert not service.statuses()["n1"].condition.is_cleaning


def test_drains_that_leave_no_standby_degrade_the_status():
    service = Service(10, 1, 1)
    service.served_by("n1")
    service.run(2_000)
    service.drain("n2")
    service.run(500)
    service.says(Level.OK)
    service.drain("n3")
    service.run(500)
    service.says(Level.DEGRADED, "No node could take over the job, since n2 and n3 are drained")
    assert said(service.statuses()).count("undrain") == 1


def test_drained_tie_breaker_is_no_lost_standby():
    service = Service(10, 0, 0)
    service.served_by("n1")
    service.drain("n2")
    service.run(2_000)
    service.says(Level.OK)


def test_failed_stop_of_a_job_is_no_warning_of_a_later_block():
    service = pair(on_failure=OnFailure.BLOCK)
    service["n1"].guard.failing = ("follower",)
    service.drain("n1")
    service.run(2_000)
    service.says(Level.FAILING, WAY_OUT)
    assert WOULD_BLOCK not in service.statuses()["n1"].warnings


def test_node_that_takes_the_job_forgets_the_request_for_a_cleanup():
    hooks = scheduler()
    (first,) = hooks.observe_now(following(1))
    hooks.role_hooks.ask_for_cleanup()
    hooks.ended(first["seq"])
    hooks.observe_now(established(2))
    assert hooks.role_hooks.asked == []


def test_node_of_the_previous_release_is_not_asked_for_a_cleanup(waiting):
    statuses = with_condition(waiting, "n2", runs_role_hook=None) | {"n3": None}
    assert (able_nodes(statuses, None), able_nodes(statuses, "n1")) == ({"n1"}, set())


def test_standby_is_asked_until_it_answers_and_awaited_until_its_hook_has_ended(waiting, monkeypatch):
    idle, busy = (with_condition({"n1": waiting["n1"]}, "n1", runs_role_hook=runs) for runs in (False, True))
    looks = [idle, busy, idle]
    ask_nodes = Mock(side_effect=[{"n1": None}, {"n1": "done"}])
    monkeypatch.setattr(standby_cleanups, "ask_all", lambda config: (config, idle))
    monkeypatch.setattr(standby_cleanups, "ask_nodes", ask_nodes)
    monkeypatch.setattr(polling, "ask_all", lambda config: (config, looks.pop()))
    monkeypatch.setattr(polling, "POLL_S", 0)
    assert standby_cleanups.clean_up_standbys(None, None, float("inf"))
    assert (looks, ask_nodes.call_count) == ([], 2)


def test_check_fails_on_a_failing_job_but_not_on_a_degraded_cluster():
    _enforce(Verdict(Level.DEGRADED, ""), check=True, strict=False)
    _enforce(Verdict(Level.FAILING, ""), check=False, strict=False)
    with pytest.raises(ZraftError, match="FAILING"):
        _enforce(Verdict(Level.FAILING, ""), check=True, strict=False)


@pytest.mark.parametrize(
    ("failure", "has_hint"), [("exit code 1", True), ("it timed out after the --check-timeout of 5 s", False)]
)
def test_wait_advises_no_start_period_for_a_check_that_times_out(failure, has_hint):
    statuses = situations.running()
    why = f"its health check fails: {failure}"
    run = replace(statuses["n1"].script, readiness=Readiness.FAILED, why_not_ready=why, is_bundled=False)
    text = awaited_run(statuses | {"n1": replace(statuses["n1"], script=run)}, 0).text
    assert why in text
    assert ("--start-period" in text) is has_hint
