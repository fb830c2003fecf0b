"""The runs of the job, from the copies of their records, and from the event files of 0.22."""

import pytest
from msgspec.structs import replace

from tests.job.history_events import DONE, START, event, run, runs_of, script
from tests.replica import job_situations as situations
from zraft.admin.job.history import folded, last_move
from zraft.admin.job.run_words import downtime, why_ended
from zraft.cli.job.history import _keys, table
from zraft.wire.endings import Ending
from zraft.wire.event_types import HookEvent
from zraft.wire.events import Publisher

FAILED_CHECK = {"check_failure": "exit code 22", "check_output": "HTTP 503"}
KILLED = script(21, "killed", reason="end", exit_code=0)


def copy(writer, node, term, start, end, /, **data):
    """Return what a node has written of a run; times are in seconds."""
    times = {"started_ms": start * 1_000, "ready_ms": start * 1_000, "until_ms": end * 1_000}
    return event(writer, end, "run", term, node=node, seq=1, **times | data)


def rows(events, statuses=None):
    """Return the table without the times of the starts."""
    return [
        " | ".join((node, *rest)) for node, _, *rest in (each.cells for each in table(runs_of(events, statuses))[1])
    ]


LOST = copy("b", "a", 1, 10, 76, skew_ms=0)
NEXT = copy("b", "b", 2, 108, 110)


def test_run_counts_only_as_long_as_someone_saw_it():
    assert rows([copy("a", "a", 1, 10, 11), LOST, NEXT])[0] == "a | >66 s | <32 s | host lost"
    keys = _keys(runs_of([LOST, NEXT])[0])
    assert (keys["ended"], keys["gap_ms"], keys["estimated"]) == ("1970-01-01T00:01:16.000Z", 32_000, True)


def test_host_that_returns_makes_its_run_exact():
    own = copy("a", "a", 1, 10, 75, ending="cut_off", is_over=True)
    assert rows([LOST, NEXT, own])[0] == "a | 65 s | 33 s | a lost quorum"


def test_host_that_returns_without_an_end_adds_its_cause_to_the_best_bound():
    own = copy("a", "a", 1, 10, 11, ending="node_died")
    assert rows([LOST, NEXT, own])[0] == "a | >66 s | <32 s | a died or was killed"


def test_frozen_host_that_returns_does_not_erase_its_outage():
    thawed = copy("a", "a", 1, 10, 120, ending="cut_off", is_over=True)
    assert rows([LOST, NEXT, thawed])[0] == "a | >66 s | <32 s | host lost"


def test_election_makes_no_run():
    assert runs_of([event("a", 1, "candidacy", outcome="won"), event("b", 1, "role", leader="a")]) == []


@pytest.mark.parametrize("ahead", [-60, 60])
def test_gap_is_corrected_by_any_node_that_has_read_both_clocks(ahead):
    lost = copy("c", "a", 1, 100, 176, skew_ms=5_000)
    later = copy("c", "b", 2, 208 + ahead, 300, skew_ms=5_000 - ahead * 1_000)
    assert runs_of([lost, later])[0].gap_ms == 32_000
    by_successor = copy("b", "a", 1, 100, 176, skew_ms=ahead * 1_000)
    assert runs_of([by_successor, copy("b", "b", 2, 208 + ahead, 300)])[0].gap_ms == 32_000


def test_time_of_a_message_is_no_difference_of_clocks():
    assert runs_of([copy("b", "a", 1, 10, 76, skew_ms=900), NEXT])[0].gap_ms == 32_000


def test_gap_between_clocks_that_nobody_has_compared_is_marked():
    assert (
        rows([copy("a", "a", 1, 10, 76, ending="shutdown", is_over=True), NEXT])[0] == "a | 66 s | ~32 s | a shut down"
    )


def test_job_is_down_until_a_run_is_ready():
    failed = copy("b", "b", 2, 80, 110, ready_ms=None, ending="check_failed", is_over=True)
    runs = runs_of([LOST, failed, copy("b", "b", 3, 111, 200, ready_ms=131_000)])
    assert [(each.gap_ms, each.down_ms) for each in runs] == [(4_000, 4_000), (1_000, 51_000), (None, None)]


def test_open_run_is_running_only_if_its_node_says_so():
    statuses = situations.running()
    (own,) = statuses["n1"].condition.own_runs
    events = [
        replace(
            event("n2", 1, "run"), data={"node": "n1", "term": own.term, "seq": own.seq, "started_ms": 0, "until_ms": 0}
        )
    ]
    leaderless = {name: replace(each, leader=None) for name, each in statuses.items()}
    views = [statuses, statuses | {"n1": None}, leaderless | {"n1": None}, dict.fromkeys(statuses)]
    said = [rows(events, each)[-1].rpartition(" | ")[2] for each in views]
    assert said == ["(still running)", "(no end recorded)", "host lost", "(no end recorded)"]


def crashes(count, first_term=1, **fields):
    known = {"detail": "exit code 1", "down_ms": 2_000} | fields
    return [run(f"n{term % 3}", term, 0, 1, Ending.CRASH, **known) for term in range(first_term, first_term + count)]


def test_crash_loop_is_one_row():
    (line,) = table(crashes(12, release="r2"))[1]
    assert line.cells[2:] == ("12 s", "24 s", "r2", "crashed 12 times on 3 nodes (exit code 1)")


@pytest.mark.parametrize("other", [{"release": "r3"}, {"detail": "signal 9"}, {"assumed_stopped": True}])
def test_only_equal_short_failures_are_folded(other):
    long = run("n1", 9, 0, 60, Ending.CRASH, detail="exit code 1")
    assert [len(row) for row in folded([long, *crashes(3), *crashes(1, 4, **other), *crashes(2, 5)])] == [1, 3, 1, 1, 1]


def test_column_of_releases_needs_a_release():
    assert "RELEASE" not in table(crashes(1))[0].headers


@pytest.mark.parametrize(
    ("down_ms", "text"),
    [(0, "0 s"), (51, "0.1 s"), (31_001, "32 s"), (179_000, "179 s"), (600_001, "11 min"), (40_000_000, "12 h")],
)
def test_outage_is_never_rounded_down(down_ms, text):
    assert downtime(crashes(1, down_ms=down_ms)) == ("", text)


def test_output_belongs_to_the_run_that_has_printed_it():
    ended = {"ending": "crash", "is_over": True}
    second = replace(first := copy("a", "a", 1, 1, 2, **ended), data=first.data | {"seq": 3})
    outputs = [script(2, "ended", seq=seq, reason="exit", exit_code=1, output=f"of {seq}") for seq in (2, 3)]
    assert [each.output for each in runs_of([first, second, *outputs])] == ["of 2", "of 3"]


def test_path_that_cannot_be_run_comes_from_the_event_of_the_hook():
    record = copy("a", "a", 1, 1, 1, ending="cannot_start", is_over=True)
    (failed,) = runs_of([script(1, "failed", reason="/a: gone"), record])
    assert why_ended(failed) == "could not start (/a: gone)"


def test_ending_of_a_later_version_is_an_unknown_cause():
    assert why_ended(runs_of([copy("a", "a", 1, 1, 2, ending="evicted", is_over=True)])[0]) == "cause unknown"


# -- event files of 0.22 -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("end", "ending"),
    [
        (script(9, "ended", reason="exit", exit_code=3), Ending.CRASH),
        (script(9, "ended", reason="exit", exit_code=0, starts_again=False), Ending.CRASH),
        (script(9, "killed", reason="timeout"), Ending.CRASH),
        (script(9, "killed", reason="deadline"), Ending.CUT_OFF),
        (script(9, "killed", reason="node_died"), Ending.NODE_DIED),
        (script(9, "killed", reason="finish", planned_stop="drain"), Ending.DRAIN),
        (KILLED, Ending.UNKNOWN),
        (DONE, ""),
    ],
)
def test_old_event_explains_the_end(end, ending):
    assert [each.ending for each in runs_of([*START, end])] == [ending]


def test_old_runs_stay_listed_beside_new_ones_and_no_run_twice():
    events = [*START, KILLED, script(108, "started", "b", 2), NEXT]
    assert rows(events) == ["a | 19 s | ~87 s | cause unknown", "b | 2 s | - | (still running)"]


def test_old_run_whose_start_is_gone_is_listed():
    (old,) = runs_of([script(9, "ended", reason="exit", exit_code=3, duration_ms=4_000)])
    assert (old.started_ms, old.ending) == (5_000, Ending.CRASH)


@pytest.mark.parametrize(("again", "counts"), [(9, [1]), (20, [0, 0])])
def test_worker_that_recycles_itself_is_one_run_unless_it_starts_late(again, counts):
    events = [
        *START,
        script(9, "ended", reason="exit", exit_code=0, starts_again=True),
        script(again, "started", seq=2),
    ]
    runs = runs_of(events)
    assert [each.restarts for each in runs] == counts
    assert rows(events)[0].endswith(
        "recycled itself once" if runs[0].restarts else "11 s | exited with 0, to start again"
    )


def test_failed_check_is_the_reason_although_the_script_exits_with_0():
    """A kill for a failed check was missing from the failures in d2iq-archive/marathon#3423."""
    (failed,) = runs_of([*START, script(21, "killed", reason="end", exit_code=0, **FAILED_CHECK)])
    assert why_ended(failed) == "health check failed (exit code 22): HTTP 503"


def test_cluster_without_a_job_has_no_runs():
    assert runs_of([script(2, "started", is_bundled=True), script(3, "ended", exit_code=0, is_bundled=True)]) == []


def test_transfer_that_has_failed_after_the_end_was_a_restart():
    runs = runs_of([*START, script(5, "killed", reason="finish", planned_stop="transfer"), script(6, "started", seq=2)])
    assert why_ended(runs[0]) == "restarted, since a leadership transfer was called off"


def test_daemon_that_is_killed_after_its_cleanup_has_begun_is_marked():
    cleanup = script(5, "started", event="follower", seq=2)
    (ended,) = runs_of([*START, cleanup, script(9, "killed", reason="end", needed_sigkill=True)])
    assert (ended.until_ms, ended.needed_sigkill) == (5_000, True)


def test_restart_is_no_move():
    runs = runs_of([*START, script(5, "killed", reason="replaced"), script(6, "started", seq=2)])
    assert [each.ending for each in runs] == [Ending.RESTART, ""]
    assert last_move(runs) is None


def test_line_of_a_check_is_recorded_but_not_published():
    published = []
    recorded = []
    publisher = Publisher("c", "a", 1, lambda: 0, published.append, record=recorded.append)
    killed = {"hook": "job", "seq": 1, "event": "leader", "term": 1, "state": "killed"}
    publisher.publish(HookEvent(**killed, **FAILED_CHECK))
    assert [each.data for each in recorded] == [killed | FAILED_CHECK]
    seen = [*published, *publisher.recent(9), *publisher.recent(9, only_hooks=True)]
    assert [each.data for each in seen] == [killed | {"check_failure": "exit code 22"}] * 3
