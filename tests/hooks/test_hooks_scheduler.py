"""`HookScheduler`: which script is due, as histories of node n1 of three."""

from typing import Any

import pytest

from tests.hooks.scheduler_rig import (
    BASE_ENV,
    BOTH,
    Hooks,
    cleaned,
    established,
    following,
    guard_report,
    history,
    scheduler,
    told,
)
from zraft import config
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.guarantee import free_from
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.programs import REASONS, VARIABLES, Program
from zraft.hooks.restart_policy import BACKOFF_FIRST_MS, OTHER_BACKOFF_MAX_MS, OnFailure
from zraft.raft.types import Role
from zraft.replica.job.status import retry_text
from zraft.wire.event_types import data_of
from zraft.wire.script_lease import HeldLease, ScriptLease


def campaigning(term: int) -> NodeRole:
    return NodeRole(Role.CANDIDATE, term, None, False, 7, "election")


def elected(term: int) -> NodeRole:
    return NodeRole(Role.LEADER, term, "n1", False, 7, "election")


def waiting(term: int) -> NodeRole:
    """Return the standing of a leader that has applied its no-op, and not acquired the lease."""
    return NodeRole(Role.LEADER, term, "n1", True, 8, "election")


def test_follower_runs_once_at_start() -> None:
    hooks = scheduler()
    assert history(hooks, following(0), following(0), following(3, "n2")) == ["follower@0 startup"]


def test_leader_waits_for_no_op_and_lease() -> None:
    hooks = scheduler()
    assert history(hooks, following(0), campaigning(1), elected(1), waiting(1)) == ["follower@0 startup"]
    assert history(hooks, established(1), established(1)) == ["leader@1 election"]


def test_lost_election_is_no_role_change() -> None:
    hooks = scheduler()
    assert history(hooks, following(0), campaigning(1), following(1, "n2"), campaigning(2), following(2, "n3")) == [
        "follower@0 startup"
    ]


def test_leader_deposed_before_no_op_runs_nothing() -> None:
    hooks = scheduler()
    assert history(hooks, following(0), elected(1), following(2, "n2")) == ["follower@0 startup"]


def test_follower_runs_after_each_leader_run() -> None:
    hooks = scheduler()
    history(hooks, following(0))
    assert history(
        hooks, established(1), following(1, None, "quorum_lost"), following(2, "n2"), established(3), following(4, "n2")
    ) == ["leader@1 election", "follower@1 quorum_lost", "leader@3 election", "follower@4 higher_term"]


def test_leader_runs_once_per_term() -> None:
    hooks = scheduler()
    history(hooks, following(0), established(5))
    assert history(hooks, established(5), elected(5)._replace(established=True)) == []
    assert history(hooks, following(5, None, "quorum_lost")) == ["follower@5 quorum_lost"]
    assert history(hooks, established(5)) == []


def test_reelection_ends_old_run_at_once() -> None:
    hooks = scheduler()
    history(hooks, following(0), established(1))
    assert history(hooks, elected(3), established(3)) == ["follower@3 election", "leader@3 election"]
    assert history(hooks, established(4)) == ["follower@4 election", "leader@4 election"]


def test_single_node_runs_follower_before_leader() -> None:
    assert history(scheduler(), established(1)) == ["follower@1 startup", "leader@1 election"]


def test_clean_stop_of_leader_runs_follower() -> None:
    hooks = scheduler()
    history(hooks, following(0), established(1))
    assert told(hooks.stop(established(1))) == ["follower@1 shutdown"]
    assert hooks.stop(established(1)) == []
    assert history(hooks, following(2, "n2"), established(3)) == []


def test_clean_stop_of_follower_runs_nothing() -> None:
    hooks = scheduler()
    history(hooks, following(0))
    assert hooks.stop(following(4, "n2")) == []


def test_stop_script_runs_at_every_clean_stop() -> None:
    scripts = BOTH | {"stop": Program(("/hooks/stop",), 60_000)}
    for standing in (following(1, "n2"), established(1)):
        hooks = scheduler(scripts)
        history(hooks, following(0), standing)
        (order,) = hooks.stop(standing)
        assert told([order]) == ["stop@1 shutdown"]
        assert order["argv"] == ["/hooks/stop", "stop", "follower", "n1", "1"]
        assert order["timeout_ms"] == 60_000


@pytest.mark.parametrize("event", ["stop", "follower"])
def test_leader_that_transfers_leadership_to_stop_runs_one_script_once(event: str) -> None:
    hooks = scheduler(BOTH | {event: BOTH["follower"]})
    history(hooks, following(0), established(1))
    hooks.is_stopping = True
    assert history(hooks, established(1)) == []
    assert history(hooks, following(2), following(2, "n2")) == [f"{event}@2 shutdown"]
    assert hooks.stop(following(2, "n2")) == []


def test_leader_script_without_follower_is_ended_explicitly() -> None:
    hooks = scheduler({"leader": BOTH["leader"]})
    assert history(hooks, following(0), established(1), following(2)) == ["leader@1 election", "end"]
    assert history(hooks, established(3)) == ["leader@3 election"]
    assert told(hooks.stop(established(3))) == ["end"]


def test_follower_runs_without_leader_script() -> None:
    hooks = scheduler({"follower": BOTH["follower"]})
    assert history(hooks, following(0), established(1), following(2)) == [
        "follower@0 startup",
        "follower@2 higher_term",
    ]


def test_no_orders_without_scripts() -> None:
    hooks = scheduler({})
    assert history(hooks, following(0), established(1), following(2)) == []
    assert hooks.stop(following(2)) == []


def test_script_gets_configured_arguments_first() -> None:
    hooks = scheduler()
    (first,) = hooks.observe_now(following(0))
    (second,) = hooks.observe_now(established(3))
    assert first["argv"] == ["/hooks/follow", "-v", "follower", "follower", "n1", "0"]
    assert second["argv"] == ["/hooks/lead", "leader", "leader", "n1", "3"]
    assert (first["seq"], second["seq"]) == (1, 2)
    assert (first["cwd"], first["grace_ms"], first["timeout_ms"], first["deadline_ms"]) == ("/srv", 5_000, 60_000, None)
    assert second["timeout_ms"] is None


PASSED = {name: BASE_ENV[name] for name in ("PATH", "HOME", "USER", "LOGNAME", "LANG", "LC_TIME", "TZ", "TMPDIR")}


def test_script_gets_exact_environment() -> None:
    program = Program(("/hooks/lead",), env={"COLOR": "blue", "ZRAFT_TERM": "5"})
    hooks = scheduler(BOTH | {"leader": program})
    history(hooks, following(0, "n2"))
    (order,) = hooks.observe_now(established(3))
    assert "/srv" in order["env"].pop("_ZRAFT_LINKS_OF"), "only the keeper gets this one"
    assert order["env"] == PASSED | {
        "COLOR": "blue",
        "_ZRAFT_STOP": '{"signal_to": "group", "stop_signal": 15}',
        "PYTHONUNBUFFERED": "1",
        "ZRAFT_HOOK_API": "1",
        "ZRAFT_EVENT": "leader",
        "ZRAFT_ROLE": "leader",
        "ZRAFT_PREV_ROLE": "follower",
        "ZRAFT_REASON": "election",
        "ZRAFT_CLUSTER": "demo",
        "ZRAFT_NODE": "n1",
        "ZRAFT_TERM": "3",
        "ZRAFT_FENCING_TOKEN": "3",
        "ZRAFT_LEADER": "n1",
        "ZRAFT_LEADER_ENDPOINT": "tcp://h1:1",
        "ZRAFT_LEADER_HOST": "h1",
        "ZRAFT_PREV_LEADER": "n2",
        "ZRAFT_COMMIT_INDEX": "8",
        "ZRAFT_HOOK_SEQ": "2",
        "ZRAFT_TIMEOUT_MS": "0",
        "ZRAFT_GRACE_MS": "5000",
        "ZRAFT_CONFIG": "/etc/zraft.yaml",
        "_ZRAFT_RELEASE_OF": '["/etc/zraft.yaml"]',  # The keeper removes it.
    }
    others = {"COLOR", "PYTHONUNBUFFERED", "_ZRAFT_STOP", "_ZRAFT_RELEASE_OF"}
    assert set(order["env"]) - set(PASSED) - others == set(VARIABLES)


def test_deposed_leader_gets_old_and_new_leader() -> None:
    hooks = scheduler()
    history(hooks, following(0), established(1))
    (lost,) = hooks.observe_now(following(1, None, "quorum_lost"))
    assert (lost["env"]["ZRAFT_LEADER"], lost["env"]["ZRAFT_LEADER_ENDPOINT"]) == ("", "")
    assert lost["env"]["ZRAFT_PREV_LEADER"] == "n1"
    history(hooks, established(2))
    (deposed,) = hooks.observe_now(following(3, "n2"))
    assert deposed["env"]["ZRAFT_LEADER_ENDPOINT"] == "tcp://h2:1"
    assert deposed["env"]["ZRAFT_PREV_LEADER"] == "n1"
    assert deposed["env"]["ZRAFT_PREV_ROLE"] == "leader"


def test_script_variables_are_not_configuration() -> None:
    assert set(VARIABLES).isdisjoint(config.VARIABLES)
    assert set(VARIABLES) == {*config.HOOK_VARIABLES, "ZRAFT_CONFIG"}


@pytest.mark.parametrize("reason", [reason for reason in REASONS if reason != "startup"])
def test_every_reason_reaches_script(reason: str) -> None:
    hooks = scheduler()
    history(hooks, following(0), established(1))
    assert history(hooks, following(2, "n2", reason)) == [f"follower@2 {reason}"]


def ran(report: dict[str, Any]) -> dict[str, Any] | None:
    """Return the event that a report about the first `follower` run makes."""
    hooks = scheduler()
    hooks.observe_now(following(4))
    event = hooks.reported(guard_report(report), 0)
    return event and data_of(event)


SAID = {"hook": "/hooks/follow", "seq": 1, "event": "follower", "term": 4}


@pytest.mark.parametrize(
    ("report", "event"),
    [
        ({"kind": "started", "seq": 1, "pid": 5}, {"state": "started"}),
        (
            {"kind": "output", "seq": 1, "stream": "stderr", "line": "hi", "cut": 0},
            {"state": "output", "stream": "stderr", "line": "hi"},
        ),
        (
            {"kind": "dropped", "seq": 1, "lines": 12},
            {"state": "output", "stream": "guard", "line": "(12 lines of output dropped)"},
        ),
        (
            {"kind": "ended", "seq": 1, "exit_code": 0, "signal": None, "duration_ms": 3, "reason": "exit"},
            {"state": "ended", "exit_code": 0, "duration_ms": 3, "reason": "exit"},
        ),
        (
            {"kind": "ended", "seq": 1, "exit_code": None, "signal": 9, "duration_ms": 3, "reason": "timeout"},
            {"state": "killed", "signal": 9, "duration_ms": 3, "reason": "timeout"},
        ),
        ({"kind": "skipped", "seq": 1, "reason": "newer"}, {"state": "skipped", "reason": "newer"}),
        (
            {"kind": "failed", "seq": 1, "exit_code": 127, "reason": "/x: gone"},
            {"state": "failed", "exit_code": 127, "reason": "/x: gone"},
        ),
        (
            {"kind": "exited", "seq": 1, "exit_code": 0, "signal": None, "duration_ms": 3, "left": [8, 9]},
            {
                "state": "output",
                "stream": "guard",
                "exit_code": 0,
                "duration_ms": 3,
                "line": "(the script has exited; still running: process 8, 9)",
            },
        ),
        (
            {"kind": "exited", "seq": 1, "exit_code": None, "signal": 15, "duration_ms": 3, "left": [8]},
            {
                "state": "output",
                "stream": "guard",
                "signal": 15,
                "duration_ms": 3,
                "line": "(waiting for process 8 to end)",
            },
        ),
        (
            {"kind": "stuck", "seq": 1, "pids": [8]},
            {"state": "output", "stream": "guard", "line": "(not ended by SIGKILL yet: process 8)"},
        ),
    ],
)
def test_reports_become_events(report: dict[str, Any], event: dict[str, Any]) -> None:
    assert ran(report) == SAID | event


def test_reports_without_run_make_no_event() -> None:
    assert ran({"kind": "rejected", "reason": "not JSON"}) is None
    assert ran({"kind": "started", "seq": 2, "pid": 5}) is None


def test_ended_run_is_forgotten() -> None:
    hooks = scheduler()
    hooks.observe_now(following(4))
    skipped = {"kind": "skipped", "seq": 1, "reason": "newer"}
    assert hooks.reported(guard_report(skipped), 0) is not None
    assert hooks.reported(guard_report(skipped), 0) is None


# -- what belongs to a leader run --------------------------------------------------------------------------------------


def test_leader_run_contains_its_cleanup_run() -> None:
    hooks = scheduler()
    history(hooks, following(0))
    (lead,) = hooks.observe_now(established(3))
    after = lead["afterwards"]
    told = [after["env"][f"ZRAFT_{name}"] for name in ("LEADER", "LEADER_ENDPOINT", "PREV_LEADER")]
    assert told == ["", "", "n1"], "after a lost quorum, the node is not told to follow itself"
    assert (after["event"], after["seq"], after["follows"], after["afterwards"]) == ("follower", 3, 2, None)
    assert after["argv"] == ["/hooks/follow", "-v", "follower", "follower", "n1", "3"]
    assert "ZRAFT_REASON" not in after["env"]
    assert after["env"]["ZRAFT_PREV_ROLE"] == "leader"
    (follow,) = hooks.observe_now(following(4, "n2"))
    assert (follow["seq"], follow["follows"]) == (4, 2)


def test_automatic_cleanup_is_reported_like_other_runs() -> None:
    hooks = scheduler()
    history(hooks, following(0), established(3))
    assert data_of(hooks.report_now(kind="started", seq=3, pid=1)) == {
        "hook": "/hooks/follow", "seq": 3, "event": "follower", "term": 3, "state": "started",
    }  # fmt: skip
    hooks.ended(3)
    assert hooks.report_now(kind="started", seq=3, pid=1) is None


def test_interrupted_node_starts_with_reason_recovery() -> None:
    assert history(scheduler(interrupted=True), following(0)) == ["follower@0 recovery"]


# -- the script lease ---


def test_leader_wants_lease_once_when_able_to_run() -> None:
    hooks = cleaned(scheduler())
    assert not hooks.wants_lease(elected(1), 0)
    assert hooks.wants_lease(waiting(1), 0)
    assert not hooks.wants_lease(waiting(1)._replace(paused=True), 0)
    history(hooks, established(1))
    assert not hooks.wants_lease(established(1), 0)
    history(hooks, following(1, None, "quorum_lost"))
    hooks.ended(4)
    assert not hooks.wants_lease(waiting(2), 0), "its leader script is left"
    hooks.ended(2, None, "replaced")
    assert not hooks.wants_lease(waiting(1), 0), "never again in a term"
    assert hooks.wants_lease(waiting(2), 0)


def test_node_that_cleans_up_wants_no_lease() -> None:
    hooks = scheduler()
    history(hooks, following(0))
    assert not hooks.wants_lease(waiting(1), 0)
    hooks.ended(1)
    assert hooks.wants_lease(waiting(1), 0)


def test_node_without_leader_script_wants_no_lease() -> None:
    hooks = cleaned(scheduler({"follower": BOTH["follower"]}))
    assert not hooks.wants_lease(waiting(1), 0)


def lease(term: int = 1, node: str = "n3") -> ScriptLease:
    return ScriptLease(term, node, 6_500, b"r" * 32, b"d" * 32)


def test_lease_is_free_without_holder_or_with_proof() -> None:
    assert free_from(None, 100, False, (), 0.01) == 100
    assert free_from(HeldLease(lease(), 0, unbounded=False), 100, True, ("n3",), 0.01) == 100


def test_lease_is_free_after_handover_with_clock_drift() -> None:
    held = HeldLease(lease(), 0, unbounded=False)
    assert free_from(held, 100, False, ("n3",), 0.0) == 6_600
    assert free_from(held, 100, False, ("n3",), 0.01) == pytest.approx(100 + 6_500 * 1.01 / 0.99)


def test_unbounded_lease_needs_proof_or_removal() -> None:
    held = HeldLease(lease(), 0, unbounded=True)
    assert free_from(held, 100, False, ("n1", "n3"), 0.01) == float("inf")
    assert free_from(held, 100, True, ("n1", "n3"), 0.01) == 100
    assert free_from(held, 100, False, ("n1",), 0.0) == 6_600, "its node ends the script when it hears of its removal"


def test_handover_is_sum_of_its_parts() -> None:
    assert scheduler({"leader": BOTH["leader"]}).settings.handover_ms == 1_000 + 5_000 + 500
    assert scheduler().settings.handover_ms == 6_500 + 60_000 + 500
    lasting = BOTH | {"leader": Program(("/hooks/lead",), mode=Mode.ONESHOT)}
    assert scheduler(lasting).settings.handover_ms == 6_500 + 60_000 + 500
    assert scheduler({"leader": lasting["leader"]}).settings.handover_ms == 6_500


# -- failures ----------------------------------------------------------------------------------------------------------


def leading(**changed: Any) -> Hooks:
    """Return a scheduler whose `leader` program runs, as run 2."""
    hooks = cleaned(scheduler(BOTH | {"leader": Program(("/hooks/lead",), **changed)}))
    assert history(hooks, established(1)) == ["leader@1 election"]
    return hooks


def test_failed_script_requests_transfer_and_delays_node() -> None:
    hooks = leading()
    hooks.ended(2, 3)
    assert (hooks.life.take_transfer_request(), hooks.life.take_transfer_request()) == (True, False)
    assert hooks.life.is_reluctant(BACKOFF_FIRST_MS - 1) and not hooks.life.is_reluctant(BACKOFF_FIRST_MS)
    assert "in 1.0 s" in retry_text(hooks, 0)
    assert not hooks.wants_lease(waiting(2), 0)


def test_follower_gets_reason_of_failure() -> None:
    hooks = leading()
    hooks.ended(2, 3)
    assert history(hooks, following(2, "n2", "transfer")) == ["follower@2 hook_failed"]
    hooks = leading()
    hooks.ended(2, 3)
    hooks.now_ms = BACKOFF_FIRST_MS
    assert history(hooks, established(1)) == ["leader@1 election"]
    assert history(hooks, following(2, "n2", "transfer")) == ["follower@2 transfer"]


@pytest.mark.parametrize(("code", "reason"), [(1, "exit"), (None, "exit"), (None, "timeout"), (None, "keeper_died")])
def test_other_exit_codes_signals_and_timeouts_are_failures(code: int | None, reason: str) -> None:
    hooks = leading()
    hooks.ended(2, code, reason)
    assert hooks.life.take_transfer_request()


@pytest.mark.parametrize("reason", ["end", "replaced", "stop", "deadline", "node_died"])
def test_ended_script_has_not_failed(reason: str) -> None:
    hooks = leading()
    hooks.ended(2, None, reason)
    assert not hooks.life.take_transfer_request() and not hooks.life.is_reluctant(0)


def test_exit_of_service_is_failure() -> None:
    for mode, fails in ((Mode.SERVICE, True), (Mode.ONESHOT, False), (Mode.ANY, False)):
        hooks = leading(mode=mode)
        hooks.ended(2, 0)
        assert hooks.life.take_transfer_request() is fails


def test_retry_runs_script_again_after_growing_delay() -> None:
    for hooks, code in ((leading(on_failure=OnFailure.RETRY), 1), (leading(), 75)):
        hooks.ended(2, code)
        assert not hooks.life.take_transfer_request()
        assert hooks.deadline == BACKOFF_FIRST_MS
        assert history(hooks, established(1)) == []
        hooks.now_ms = hooks.deadline
        (again,) = hooks.observe_now(established(1))
        assert (again["event"], again["env"]["ZRAFT_TERM"]) == ("leader", "1")
        assert history(hooks, established(1)) == []
        hooks.ended(again["seq"], code)
        assert hooks.deadline == hooks.now_ms + 2 * BACKOFF_FIRST_MS


def test_retry_delay_is_limited_and_reset_by_success() -> None:
    hooks = leading(on_failure=OnFailure.RETRY)
    seq, pauses = 2, []
    for code in [*[1] * 12, 0]:
        hooks.ended(seq, code)
        if code:
            pauses.append(hooks.deadline - hooks.now_ms)
            hooks.now_ms = hooks.deadline
            seq = hooks.observe_now(established(1))[0]["seq"]
    assert pauses[:3] == [1_000, 2_000, 4_000] and pauses[-1] == OTHER_BACKOFF_MAX_MS
    history(hooks, established(2))
    hooks.ended(hooks.runs.next_seq - 1 - 1, 1)
    assert hooks.deadline == hooks.now_ms + BACKOFF_FIRST_MS


def test_stopping_node_does_not_retry() -> None:
    hooks = leading()
    hooks.ended(2, 75)
    hooks.stop(established(1))
    assert hooks.deadline == float("inf")


def test_retry_delay_is_reset_by_long_run() -> None:
    hooks = leading(mode=Mode.SERVICE, on_failure=OnFailure.RETRY)
    seq = 2
    for duration_ms, pause_ms in ((10, 1_000), (10, 2_000), (3_600_000, 1_000), (10, 2_000)):
        hooks.report_now(
            kind="ended", seq=seq, exit_code=1, signal=None, reason="exit", late_ms=0, duration_ms=duration_ms
        )
        assert hooks.deadline == hooks.now_ms + pause_ms
        hooks.now_ms = hooks.deadline
        seq = hooks.observe_now(established(1))[0]["seq"]


def test_unrelieved_leader_retries_after_delay() -> None:
    hooks = leading()
    hooks.ended(2, 1)
    hooks.now_ms = BACKOFF_FIRST_MS
    assert history(hooks, established(1)) == ["leader@1 election"]


@pytest.mark.parametrize("code", [126, 127])
def test_script_that_cannot_run_hands_over_and_is_tried_again(code: int) -> None:
    for on_failure in OnFailure:
        hooks = leading(on_failure=on_failure)
        hooks.report_now(kind="failed", seq=2, exit_code=code, reason="/hooks/lead: no")
        assert hooks.life.take_transfer_request()
        assert hooks.life.is_reluctant(999) and hooks.deadline == 1_000


def test_on_failure_ignore_does_nothing() -> None:
    hooks = leading(on_failure=OnFailure.IGNORE)
    hooks.ended(2, 1)
    assert not hooks.life.take_transfer_request() and hooks.deadline == float("inf")


def test_failed_follower_script_is_remembered_until_one_works() -> None:
    hooks = scheduler()
    hooks.observe(established(1), 0)
    hooks.ended(1, 9)
    assert hooks.role_hooks.cleanup_failure == "exit code 9"


def test_failed_follower_script_changes_nothing() -> None:
    hooks = scheduler()
    history(hooks, following(0))
    hooks.ended(1, 1)
    assert not hooks.life.take_transfer_request() and hooks.wants_lease(waiting(1), 0)


# -- news and pauses ---------------------------------------------------------------------------------------------------

NEWS = BOTH | {"candidate": Program(("/c",), 1_000), "leader_changed": Program(("/l",), 1_000)}


def test_newest_notification_runs_when_idle() -> None:
    hooks = scheduler(NEWS)
    assert history(hooks, following(0), campaigning(1), following(2, "n2"), following(3, "n3")) == [
        "follower@0 startup"
    ]
    hooks.ended(1)
    assert history(hooks, following(3, "n3")) == ["candidate@1 election"]
    assert history(hooks, following(3, "n3")) == []
    hooks.ended(2)
    (order,) = hooks.observe_now(following(3, "n3"))
    assert (order["event"], order["env"]["ZRAFT_LEADER"], order["env"]["ZRAFT_PREV_LEADER"]) == (
        "leader_changed",
        "n3",
        "n2",
    )
    hooks.ended(3)
    assert history(hooks, following(3, "n3")) == []


def test_notifications_need_configuration() -> None:
    hooks = cleaned(scheduler())
    assert history(hooks, campaigning(1), following(1, "n2")) == []


def test_pause_delays_scripts_until_resume() -> None:
    hooks = cleaned(scheduler())
    history(hooks, established(1))
    assert history(hooks, following(2, "n2")._replace(paused=True), waiting(3)._replace(paused=True)) == []
    assert history(hooks, following(4, "n2")) == ["follower@4 higher_term"]


def test_paused_node_runs_follower_at_start() -> None:
    assert history(scheduler(), following(0)._replace(paused=True)) == ["follower@0 startup"]


def test_retry_due_during_pause_runs_after_it() -> None:
    hooks = leading(on_failure=OnFailure.RETRY)
    hooks.ended(2, 1)
    hooks.now_ms = BACKOFF_FIRST_MS
    assert history(hooks, established(1)._replace(paused=True)) == []
    assert hooks.deadline == float("inf"), "and no deadline stays in the past"
    assert history(hooks, established(1), established(1)) == ["leader@1 election"]


@pytest.mark.parametrize(
    ("on_failure", "reason", "is_unfit"),
    [(OnFailure.RETRY, "exit", True), (OnFailure.IGNORE, "exit", False), (OnFailure.RETRY, "replaced", False)],
)
def test_failed_follower_script_counts_unless_ignored_or_replaced(
    on_failure: OnFailure, reason: str, is_unfit: bool
) -> None:
    hooks = scheduler({"follower": Program(("/hooks/follow",), on_failure=on_failure)})
    (order,) = hooks.observe_now(following(0))
    hooks.ended(order["seq"], 1, reason)
    assert bool(hooks.node_condition.condition(CheckResult(), 1, is_drained=False).follower_failure) is is_unfit


def test_events_of_a_bundled_script_are_marked() -> None:
    hooks = scheduler({"follower": Program(("/hooks/follow",), is_bundled=True)})
    (order,) = hooks.observe_now(following(0))
    assert hooks.report_now(kind="started", seq=order["seq"], pid=1).is_bundled
