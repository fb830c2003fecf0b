"""The runs of the job, and why they have ended, from events alone."""

import pytest

from tests.job.history_events import DONE, START, event, script
from zraft.admin.job.history import Ending, _about_lost_records, job_runs, last_move, why_ended
from zraft.wire.event_types import (
    HookEvent,
)
from zraft.wire.events import Publisher
from zraft.wire.job_stop import StopView

FAILED_CHECK = {"check_failure": "exit code 22", "check_output": "HTTP 503"}


def takeover(cause="transfer"):
    return [event("b", 20, "candidacy", 2, outcome="won", cause=cause), script(25, "started", "b", 2)]


def transfer(why, **data):
    return event("a", 20, "transfer", done=True, target="b", why=why, **data)


KILLED = script(21, "killed", reason="end", exit_code=0)
FOLLOWS = event("b", 1, "role", role="follower", leader="a")


@pytest.mark.parametrize(
    ("why", "ending"),
    [
        ("transferred by command", Ending.TRANSFER),
        ("drained", Ending.DRAIN),
        ("stopping", Ending.SHUTDOWN),
        ("b has a higher priority", Ending.FAILBACK),
        ("health check fails", Ending.CHECK_FAILED),
        ("disk has stalled", Ending.UNFIT),
    ],
)
def test_transfer_explains_the_end(why, ending):
    first, second = job_runs([*START, transfer(why), KILLED, *takeover()])
    assert (first.ending, first.duration_ms(99_000), first.gap_ms) == (ending, 19_000, 4_000)
    assert (second.ending, second.duration_ms(99_000), second.gap_ms) == (None, 74_000, None)


@pytest.mark.parametrize(
    ("end", "ending"),
    [
        (script(9, "ended", reason="exit", exit_code=3), Ending.CRASH),
        (script(9, "ended", reason="exit", exit_code=0, starts_again=False), Ending.CRASH),
        (script(9, "ended", reason="exit", exit_code=0, starts_again=True), Ending.RECYCLED),
        (script(9, "killed", reason="timeout"), Ending.CRASH),
        (script(9, "killed", reason="deadline"), Ending.CUT_OFF),
        (script(9, "killed", reason="node_died"), Ending.NODE_DIED),
        (script(9, "failed", reason="not found"), Ending.CANNOT_START),
        (DONE, None),
    ],
)
def test_own_record_explains_the_end(end, ending):
    assert [run.ending for run in job_runs([*START, end])] == [ending]


@pytest.mark.parametrize("is_oneshot", [False, True])
def test_failed_check_is_the_reason_although_the_script_exits_with_0(is_oneshot):
    """A kill for a failed check was missing from the failures in d2iq-archive/marathon#3423."""
    told = transfer("health check fails", **FAILED_CHECK)
    run = job_runs([*START, *([DONE, told] if is_oneshot else [told, KILLED]), *takeover()])[0]
    assert run.ended_ms >= told.wall_ms
    assert why_ended(run, with_output=True) == "health check failed (exit code 22): HTTP 503"
    assert why_ended(run, with_output=False) == "health check failed (exit code 22)"


def test_failing_check_is_not_blamed_for_another_end():
    """HubSpot/Singularity#934 showed a message on the check for tasks that had ended otherwise."""
    run = job_runs([*START, transfer("drained", **FAILED_CHECK), KILLED, *takeover()])[0]
    assert why_ended(run, with_output=True) == "a was drained"


@pytest.mark.parametrize(("cause", "ending"), [("timeout", Ending.HOST_LOST), ("notice", Ending.NODE_DIED)])
@pytest.mark.parametrize("known", [START, [FOLLOWS]])
def test_others_tell_of_a_lost_node(known, cause, ending):
    run = last_move(job_runs([*known, *takeover(cause)]))
    assert (run.node, run.ending, run.is_estimated) == ("a", ending, True)


def test_successor_tells_of_a_crash_on_a_silent_node():
    told = event("b", 20, "transfer", done=True, leader="a", why="leader script failed (exit code 3)")
    assert why_ended(job_runs([FOLLOWS, told, *takeover()])[0], with_output=True) == "crashed (exit code 3)"


def test_run_of_a_host_stays_when_another_joins_under_its_name():
    follows = event("a", 21, "role", 2, role="follower", leader="b")
    returns = [event("a", 40, "candidacy", 3, outcome="won", cause="timeout"), script(45, "started", term=3, seq=2)]
    joins = event("b", 60, "role", 3, role="follower", leader="a")
    run = last_move(job_runs([*START, transfer("drained"), KILLED, follows, *returns, joins]))
    assert (run.node, run.ending, run.is_estimated) == ("b", Ending.HOST_LOST, True)


def test_forgotten_leadership_before_the_first_run_is_no_run():
    joins = event("a", 60, "role", 2, role="follower", leader="b")
    assert [run.node for run in job_runs([FOLLOWS, *takeover(), joins])] == ["b"]


def test_cluster_without_a_job_has_no_runs():
    assert job_runs([FOLLOWS, takeover()[0], script(25, "started", "b", 2, is_bundled=True)]) == []
    assert [run.node for run in job_runs([FOLLOWS], has_job=True)] == ["a"]


def test_restart_is_no_move():
    runs = job_runs([*START, script(5, "killed", reason="replaced"), script(6, "started", seq=2)])
    assert [run.ending for run in runs] == [Ending.RESTART, None]
    assert last_move(runs) is None


def test_run_outlasts_a_leadership_in_a_pause():
    assert [run.ending for run in job_runs([*START, transfer("drained"), takeover()[0]])] == [None]


def test_line_of_a_check_is_recorded_but_not_published():
    published = []
    recorded = []
    publisher = Publisher("c", "a", 1, lambda: 0, published.append, record=recorded.append)
    killed = {"hook": "job", "seq": 1, "event": "leader", "term": 1, "state": "killed"}
    publisher.publish(HookEvent(**killed, **FAILED_CHECK))
    assert [each.data for each in recorded] == [killed | FAILED_CHECK]
    seen = [*published, *publisher.recent(9), *publisher.recent(9, only_hooks=True)]
    assert [each.data for each in seen] == [killed | {"check_failure": "exit code 22"}] * 3


LEADS_AGAIN = event("b", 10, "role", 2, role="follower", leader="a")
NEXT_LEADER = event("b", 20, "candidacy", 3, outcome="won", cause="transfer")


@pytest.mark.parametrize("at_ms", [9_990, 10_300])
def test_silent_leader_has_no_run_during_the_standing_stop(at_ms):
    (run,) = job_runs([FOLLOWS, LEADS_AGAIN, NEXT_LEADER], has_job=True, stop=StopView(1, at_ms, 0, "migration"))
    assert why_ended(run, with_output=False) == "stopped by command (migration)"


def test_start_tells_of_the_stop_that_a_silent_leader_has_recorded():
    start = event("b", 30, "job", 3, what="started", stopped_ms=9_990, stop_reason="")
    runs = job_runs([FOLLOWS, LEADS_AGAIN, NEXT_LEADER, start, script(31, "started", "b", 3)])
    assert [(run.term, run.ending) for run in runs] == [(1, Ending.STOPPED), (3, None)]


def test_estimated_run_begins_after_the_stop_also_if_clocks_differ():
    start = event("b", 12, "job", what="started", stopped_ms=5_000, stop_reason="")
    (run,) = job_runs([start, LEADS_AGAIN], has_job=True)
    assert run.started_ms == 12_000


def test_stop_of_older_nodes_counts_only_if_its_end_is_known():
    stop = event("b", 5, "job", what="stopped", reason="", ends_term=True)
    events = [stop, LEADS_AGAIN, NEXT_LEADER]
    assert [run.node for run in job_runs(events, has_job=True)] == ["a"]
    assert job_runs([*events, event("b", 30, "job", 3, what="started")], has_job=True) == []


@pytest.mark.parametrize(
    "own",
    [[], [event("a", 60, "role", 2, role="follower", leader="b")], [event("a", 9, "role", role="follower")]],
    ids=["removed", "replaced under its name", "event file deleted"],
)
def test_lost_events_of_a_leader_are_noted(own):
    (note,) = _about_lost_records([FOLLOWS, *own, *takeover()], [])
    assert note.startswith("runs may be missing: events of a ")


def test_complete_history_and_silent_node_get_no_note_on_lost_events():
    assert _about_lost_records([*START, FOLLOWS, *takeover()], []) == []
    assert _about_lost_records([FOLLOWS, *takeover()], ["a"]) == []


def after_pause(cause, *, answered, term=2):
    start = script(40, "started", "b", term, paused_term=1, holder_answered=answered)
    return [event("b", 20, "candidacy", term, outcome="won", cause=cause), start]


@pytest.mark.parametrize(("cause", "answered"), [("timeout", True), ("transfer", True), ("transfer", False)])
def test_lost_events_make_no_outage_of_a_pause(cause, answered):
    run, _ = job_runs([FOLLOWS, *after_pause(cause, answered=answered)])
    assert (why_ended(run, with_output=False), run.gap_ms) == ("cause unknown (hooks were paused)", None)


@pytest.mark.parametrize(("known", "answered"), [([FOLLOWS], False), (START, False), (START, True)])
def test_host_that_is_lost_in_a_pause_is_shown_as_lost(known, answered):
    run, _ = job_runs([*known, *after_pause("timeout", answered=answered)])
    assert (run.ending, run.gap_ms) == (Ending.HOST_LOST, 20_000)


def test_move_at_the_end_of_a_pause_is_no_host_loss():
    run, _ = job_runs([*START, script(39, "killed", reason="end"), *after_pause("timeout", answered=True)])
    assert (run.ending, run.gap_ms) == (Ending.RESUMED, 1_000)


def test_node_that_is_back_in_a_pause_still_runs_the_job():
    back = event("a", 22, "role", 2, role="follower", leader="b")
    assert [run.ending for run in job_runs([*START, takeover("timeout")[0], back])] == [None]


def test_lost_leader_of_a_pause_has_no_run():
    lost = event("b", 10, "role", 2, role="follower", leader="c")
    elected, start = after_pause("timeout", answered=True, term=3)
    assert [run.node for run in job_runs([FOLLOWS, lost, elected, start])] == ["a", "b"]
    follows = event("a", 21, "role", 3, role="follower", leader="b")
    assert [run.node for run in job_runs([*START, lost, elected, follows])] == ["a"]


def test_estimated_run_begins_after_the_recorded_one():
    follows = event("a", 10, "role", 2, role="follower", leader="c")
    _, run = job_runs([*START, follows, KILLED])
    assert run.started_ms == KILLED.wall_ms


@pytest.mark.parametrize(("cause", "second"), [("timeout", 30), ("notice", 30), ("transfer", 300)])
def test_later_end_of_the_leadership_explains_no_run(cause, second):
    (run,) = job_runs([*START, KILLED, event("b", second, "candidacy", 2, outcome="won", cause=cause)])
    assert run.ending is Ending.UNKNOWN
