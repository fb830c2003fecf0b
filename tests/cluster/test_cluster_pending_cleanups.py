"""Which pending cleanups count when a node is stopped, restarted or removed."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.statuses import status
from zraft.cli.cluster import _reporting_services
from zraft.cli.common import streams
from zraft.cluster import pending_cleanups
from zraft.cluster.pending_cleanups import Progress
from zraft.config.effective import Report, settings_of
from zraft.config.loading import load_file_alone
from zraft.errors import ZraftError
from zraft.floating_ip.command_line import Call
from zraft.job import bundled
from zraft.wire.events import Event
from zraft.wire.fitness import Condition
from zraft.wire.power_off import HOOK_GONE

NODE = {"id": "n1", "peer": "tcp://h:1", "client": "tcp://h:2", "events": "tcp://h:3"}
PAIR = {"leader": {"run": "/start", "mode": "oneshot"}, "follower": "/stop"}
PENDING = {"job": 1, "cleaner": "follower", "is_lasting": True}
STARTED = {"event": "leader", "state": "started", "seq": 1, "owed": [PENDING]}
FAILED = {"event": "follower", "state": "ended", "seq": 2, "exit_code": 1, "owed": [PENDING | {"has_failed": True}]}
SUCCEEDED = {"event": "follower", "state": "ended", "seq": 2, "exit_code": 0, "owed": []}
FAILED_ON_STANDBY = {"event": "follower", "state": "ended", "seq": 1, "exit_code": 1}


@pytest.fixture
def report(tmp_path):
    def of(hooks=PAIR):
        text = json.dumps({"nodes": [NODE], "storage": {"directory": str(tmp_path)}, "hooks": hooks})
        settings = load_file_alone("/srv/cluster.yaml", text)
        return Report(settings.path, settings_of(settings))

    return of


@pytest.fixture
def record(tmp_path):
    def write(*runs):
        (tmp_path / "n1/events").mkdir(parents=True)
        (tmp_path / "n1/events/hooks-0000000001.jsonl").write_bytes(b"\n".join(map(line_of, runs)))

    return write


def line_of(run):
    return msgspec.json.encode(Event(1, "zraft", "n1", "a", 1, 0, 1, None, "hook", {"hook": "/hook", "term": 1} | run))


def answer(report, pending=(), **condition):
    settings = msgspec.to_builtins(replace(report, pending_at_start=pending))
    return replace(status("n1", "follower", 1, "n2"), condition=Condition(**condition), settings=settings)


def progress(found):
    return [each.progress for each in found]


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        ([STARTED, FAILED], [Progress.FAILED]),
        ([STARTED], [Progress.UNFINISHED]),
        ([STARTED, FAILED, SUCCEEDED], []),
        ([FAILED_ON_STANDBY], []),
    ],
)
def test_stopped_node_is_judged_by_its_recorded_runs(report, record, runs, expected):
    record(*runs)
    assert progress(pending_cleanups.of_stopped_node("n1", report())) == expected


def test_advice_for_a_stopped_node_has_its_last_term(report, record):
    record(STARTED, FAILED)
    (found,) = pending_cleanups.of_stopped_node("n1", report())
    assert found.advice.endswith("/stop follower follower n1 1)")


def test_stop_warns_of_each_node_on_a_line_of_its_own(monkeypatch):
    monkeypatch.setattr(streams, "wraps_messages", True)  # The command changes it.
    with pytest.raises(ZraftError) as raised, _reporting_services(list, lambda: ["on n1", "on n2"]):
        pass
    assert str(raised.value).splitlines() == ["on n1", "on n2"]


def test_node_that_never_ran_has_left_nothing(report):
    assert pending_cleanups.of_stopped_node("n1", report()) == []


def test_unreadable_record_is_not_taken_for_success(report, tmp_path):
    (tmp_path / "n1/events/hooks-0000000001.jsonl").mkdir(parents=True)
    assert progress(pending_cleanups.of_stopped_node("n1", report())) == [Progress.UNREADABLE]


@pytest.mark.parametrize(("exit_code", "expected"), [(0, []), (1, [Progress.FAILED])])
def test_cleanup_by_the_guard_of_a_killed_node_counts_and_stays_recorded(report, record, tmp_path, exit_code, expected):
    record(STARTED | {"life": "a"})
    run = {"life": "a", "seq": 2, "event": "follower", "term": 1, "hook": "/stop", "at_ms": 1}
    reports = tmp_path / "n1/hooks.orphan"
    reports.write_text(json.dumps(run | {"kind": "ended", "reason": "exit", "exit_code": exit_code}))
    assert progress(pending_cleanups.of_stopped_node("n1", report())) == expected
    assert reports.exists()


@pytest.mark.parametrize(
    ("hooks", "expected"),
    [
        (PAIR, "follower"),
        ({"leader": "/start", "stop": "/stop"}, "stop"),
        ({"leader": {"run": "/serve", "mode": "service"}, "follower": "/stop"}, "follower"),
        ({"leader": PAIR["leader"]}, ""),
        (PAIR | {"follower": str(bundled.DIRECTORY / "follower.sh")}, ""),
        (PAIR | {"leader": str(bundled.DIRECTORY / "leader.sh")}, ""),
        (PAIR | {"leader": {"run": Call(("192.0.2.1",)).run}}, ""),
    ],
)
def test_only_own_cleanup_of_an_own_leader_hook_counts(report, record, hooks, expected):
    record(STARTED, FAILED)
    found = pending_cleanups.of_stopped_node("n1", report(hooks))
    assert "".join(each.hook for each in found) == expected


def test_node_that_is_down_gets_the_hooks_of_a_running_one(report):
    """Flags for one start are in no file."""
    file = load_file_alone("/srv/cluster.yaml", json.dumps({"nodes": [NODE]}))
    found = pending_cleanups.settings_by_node(file, {"n1": answer(report()), "n2": None}, ["n2"])
    assert pending_cleanups.cleanup_hook(found["n2"]) == "follower"


@pytest.mark.parametrize(
    ("condition", "before_removal", "after_removal"),
    [
        ({"is_holder": True}, [], [Progress.UNFINISHED]),
        ({"follower_failure": "exit code 1"}, [], []),
        ({"owes_cleanup": True, "is_cleaning": True}, [Progress.UNFINISHED], [Progress.UNFINISHED]),
        ({"owes_cleanup": True, "to_repair": "/stop"}, [Progress.FAILED], [Progress.FAILED]),
    ],
)
def test_running_node_is_judged_by_its_status(report, condition, before_removal, after_removal):
    own = answer(report(), **condition)
    assert progress(pending_cleanups.of_running_node("n1", report(), own)) == before_removal
    assert progress(pending_cleanups.of_removed_node("n1", report(), own)) == after_removal


@pytest.mark.parametrize(
    ("pending", "condition", "runs", "expected"),
    [
        ([PENDING], {"owes_cleanup": True, "follower_failure": "exit code 1"}, [], [Progress.FAILED]),
        ([PENDING], {}, [], []),
        ([PENDING], {"is_holder": True}, [FAILED, STARTED], [Progress.FAILED]),
        ([PENDING], {"is_holder": True}, [FAILED, SUCCEEDED, STARTED], []),
        ([], {"owes_cleanup": True, "is_cleaning": True}, [], []),
    ],
)
def test_restarted_node_is_judged_after_its_retry(report, record, *, pending, condition, runs, expected):
    record(*runs)
    found = pending_cleanups.of_restarted_node("n1", report(), answer(report(), pending, **condition))
    assert progress(found) == expected


def test_restart_waits_only_for_the_first_retry(report):
    def waits(**condition):
        own = answer(report(), [PENDING], owes_cleanup=True, **condition)
        return pending_cleanups.is_retrying_at_startup(own)

    assert waits(is_cleaning=True)
    assert not waits(is_cleaning=True, follower_failure="exit code 1")
    assert not waits()


def test_restart_into_another_job_names_the_old_service(report):
    new = report({"leader": "/other", "follower": "/undo"})
    other = answer(new, [PENDING], owes_cleanup=True, follower_failure=HOOK_GONE)
    (found,) = pending_cleanups.of_restarted_node("n1", report(), other)
    assert found.progress is Progress.FAILED and found.advice.endswith("/stop follower follower n1 1)")


def test_restarted_node_that_is_unreachable_is_not_taken_for_clean(report):
    assert progress(pending_cleanups.of_restarted_node("n1", report(), None)) == [Progress.UNREACHABLE]


def test_removal_waits_for_the_first_try_of_the_cleanup(report):
    def waits(*, is_cleaning, **condition):
        return pending_cleanups.is_giving_job_up(replace(answer(report(), **condition), is_cleaning=is_cleaning))

    assert waits(is_cleaning=False, is_holder=True)
    assert waits(is_cleaning=True)
    assert not waits(is_cleaning=True, follower_failure="exit code 1")
    assert not waits(is_cleaning=False)


def test_restart_judges_only_the_nodes_that_have_a_new_process(report, monkeypatch):
    rows = {node: {"state": "running", "pid": pid} for pid, node in enumerate(("n1", "n2"), 1)}
    stuck = answer(report(), [PENDING], owes_cleanup=True, follower_failure="exit code 1")
    monkeypatch.setattr(pending_cleanups, "rows_of", lambda _: {**rows})
    monkeypatch.setattr(pending_cleanups, "ask_statuses", lambda _, nodes, **__: dict.fromkeys(nodes, stuck))
    check = pending_cleanups.CleanupCheck(load_file_alone("/srv/cluster.yaml", json.dumps({"nodes": [NODE]})))
    rows["n2"] = {"state": "running", "pid": 3}
    (text,) = check.after_restart()
    assert "up on n2" in text
