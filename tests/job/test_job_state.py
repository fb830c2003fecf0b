"""The job has one state, and every display tells it. In virtual time."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.job.history_events import runs_of
from tests.replica import job_situations as situations
from tests.replica.virtual_environment import Clock
from tests.replica.virtual_service import REQUIRED, pair
from zraft.admin.job.run_words import why_ended
from zraft.admin.observe.findings import PRECEDENCE, Finding, Kind, verdict_of
from zraft.admin.observe.verdict import Level, judge
from zraft.cli.job.status import OBSTACLES, TAKEOVER_WORDS, Report, as_keys, as_lines
from zraft.client.observe.ready_wait import awaited_run
from zraft.gateway.metrics import Reading, text_of
from zraft.gateway.ui.scene import script_state
from zraft.job.state.cause_words import CAUSE_WORDS
from zraft.job.state.job_state import Cause, Phase, job_state
from zraft.job.state.standbys import Takeover, standbys_of
from zraft.monitor.model import MonitorModel
from zraft.monitor.timeline import happenings
from zraft.wire.events import Event
from zraft.wire.requests import JobStopRequest
from zraft.wire.voter_count import voter_count

DISPLAYS = [
    # situation, phase, node, level, in the verdict, in the leader's row, on the page, what --wait sees
    (situations.no_job, "none", None, "OK", "Leader: ", "", "None.", "ready"),
    (situations.starting, "starting", "n1", "OK", "starting on n1", "is starting", "not ready yet", "starting"),
    (situations.running, "running", "n1", "OK", "has been running", "job is running", "Started 2", "ready"),
    (situations.slow_start, "starting", "n1", "DEGRADED", "is not ready", "is not ready", "is not ready", "starting"),
    (situations.crashed, "failing", "n1", "FAILING", "fails on n1", "job failed", "Failed on n1", "failed"),
    (situations.failing_check, "failing", "n1", "FAILING", "check fails", "check fails", "check fails", "failed"),
    (situations.lost_processes, "degraded", "n1", "DEGRADED", "are gone", "job lost", "are gone", "failed"),
    (situations.cut, "waiting", None, "DEGRADED", "job may be down", "waiting for", "job may be down", None),
    (situations.stopped, "stopped", None, "DEGRADED", "(migration)", "is stopped", "zraft job start", None),
    (situations.lost_in_pause, "unknown", None, "FAILING", "unreachable", "n1 is unreachable", "unreachable", None),
]


@pytest.mark.parametrize("case", DISPLAYS, ids=lambda case: case[0].__name__)
def test_every_display_tells_the_same_phase(case):
    situation, phase, node, level, in_verdict, in_row, on_page, awaited = case
    statuses = situation()
    is_bad = level != "OK"
    job = job_state(statuses)
    assert (job.phase, job.node) == (phase, node)

    keys = as_keys(Report(job))
    assert (keys["phase"], keys["node"]) == (phase, node)
    headline, *rest = as_lines(Report(job))
    assert headline.startswith(f"{phase} on {node}" if node else phase) and (not is_bad or in_verdict in rest[0])

    verdict = judge(statuses)
    assert verdict.level == level and in_verdict in " ".join(verdict.lines())

    model = MonitorModel([*statuses])
    for each in filter(None, statuses.values()):
        model.add(Event(1, "zraft", each.node, "b", 1, 0, each.term, each.role, "status", to_builtins(each)), 0)
    scene = model.scene(0, 0)
    (row,) = [row for row in scene.nodes if row.state == "LEADER"]
    looks_broken = is_bad and situation is not situations.cut  # That leader only waits for another node's lease.
    assert (scene.verdict.level, row.mark) == (level, "!" if looks_broken else "*") and in_row in row.about

    _, text, is_marked, _ = script_state(scene.nodes)
    assert on_page in text and is_marked is is_bad

    lines = text_of(Reading(None, None, voters=voter_count(statuses))).decode().splitlines()
    raised = [line.partition("{")[0] for line in lines if line.startswith("zraft_service_") and line.endswith(" 1.0")]
    assert raised == ([f"zraft_service_{level.lower()}"] if is_bad and phase != "stopped" else [])

    assert awaited_run(statuses, 0).readiness == awaited


def test_tables_are_complete():
    assert {case[1] for case in DISPLAYS} == {*Phase}
    assert CAUSE_WORDS.keys() == {*Cause}
    assert TAKEOVER_WORDS.keys() == {*Takeover}
    assert OBSTACLES.keys() == {*Takeover} - {Takeover.HOLDER, Takeover.ABLE, Takeover.NEEDS_HOLDER}
    assert PRECEDENCE.keys() == {*Kind}


def test_verdict_of_a_cut_says_for_how_long_the_job_runs_nowhere():
    verdict = judge(situations.cut())
    assert (
        "2 of 3 nodes connected" in verdict.text and "it within" in verdict.advice and "partitioned" in verdict.advice
    )


@pytest.mark.parametrize("fault", [{"conflicts": ["a conflict"]}, {"stays_out": "out"}, {"mistaken_for": ["n1"]}])
def test_fault_of_the_cluster_does_not_hide_one_of_the_job(fault):
    statuses = situations.slow_start()
    statuses["n3"] = replace(statuses["n3"], **fault)
    assert "The job is not ready on n1" in judge(statuses).advice


def test_first_root_cause_replaces_symptoms_and_notes():
    kinds = (Kind.NOTE, Kind.CONFLICT, Kind.JOB_FAULT, Kind.DOWN, Kind.STRANGERS)
    verdict = verdict_of(Finding(kind, Level.DEGRADED, advice=(kind.name,)) for kind in kinds)
    assert verdict.advice == "JOB_FAULT.  STRANGERS"


def test_tie_breaker_alone_does_not_claim_that_there_is_no_job():
    alone = situations.without_job(situations.running(), "n3") | {"n1": None, "n2": None}
    assert job_state(alone).phase is Phase.UNKNOWN and "not running on any reachable node" in judge(alone).advice
    alone["n3"] = replace(alone["n3"], condition=replace(alone["n3"].condition, runs=None))
    assert job_state(alone).phase is job_state(dict.fromkeys(alone)).phase is Phase.UNKNOWN


def test_paused_job_runs_on_under_another_leader():
    job = job_state(situations.cut_in_pause())
    assert job.facts.leader.node != "n1" and (job.phase, job.node) == (Phase.RUNNING, "n1")


def test_voter_that_is_down_may_have_the_job():
    statuses = situations.without_job(situations.running(), "n2") | {"n3": None}
    assert job_state(statuses).cause is None


@pytest.mark.parametrize(("failed_term", "is_advised"), [(0, True), (1, False)])
def test_check_that_has_failed_beside_the_job_gets_no_advice_to_run_only_there(failed_term, is_advised):
    statuses = situations.running()
    condition = replace(statuses["n2"].condition, check_failure="exit code 22", check_failed_term=failed_term)
    statuses["n2"] = replace(statuses["n2"], condition=condition)
    advice = judge(statuses).advice
    assert ("--leader-check" in advice) is is_advised
    assert ("a copy of the service runs on a standby" in advice) is is_advised, "that flag would hide a copy"


def test_state_says_since_when():
    assert job_state(situations.running()).since_ms == pytest.approx(2_300, abs=200)
    assert job_state(situations.cut()).since_ms == pytest.approx(3_500, abs=200)


@pytest.mark.parametrize(
    ("lacking", "drained", "level"),
    [("n3", (), Level.OK), ("n2", (), Level.DEGRADED), ("n2 n3", (), Level.DEGRADED), ("n2 n3", ("n2",), Level.OK)],
)
def test_ok_means_that_a_standby_has_the_job(lacking, drained, level):
    """A backup that cannot serve looked healthy in acassen/keepalived#101. Here n3 is a tie-breaker."""
    statuses = situations.without_job(situations.running(), *lacking.split())
    statuses = {name: replace(each, drained=drained) for name, each in statuses.items()}
    assert (judge(statuses).level, job_state(statuses).phase) == (level, Phase.RUNNING)


@pytest.mark.parametrize(
    ("condition", "changes", "takeover"),
    [
        ({}, {}, Takeover.ABLE),
        ({"priority": 0}, {}, Takeover.TIE_BREAKER),
        ({"check_failure": "exit code 1"}, {}, Takeover.UNFIT),
        ({"declines": True}, {}, Takeover.UNFIT),
        ({}, {"has_job": False}, Takeover.LACKS_JOB),
        ({}, {"drained": ("n2",), "last_applied": 999}, Takeover.DRAINED),
        ({}, {"stays_out": "out"}, Takeover.STALLED),
    ],
)
def test_standby_says_why_it_could_not_take_over(condition, changes, takeover):
    statuses = situations.running()
    statuses["n2"] = replace(statuses["n2"], condition=replace(statuses["n2"].condition, **condition), **changes)
    standby = Report(job_state(statuses)).standbys[1]
    assert (standby.takeover, standby.can_take_over) == (takeover, takeover is Takeover.ABLE)


@pytest.mark.parametrize(
    ("down", "is_paused", "takeover"),
    [(["n3"], False, Takeover.NEEDS_HOLDER), (["n1", "n3"], False, Takeover.NO_MAJORITY), ([], True, Takeover.PAUSED)],
)
def test_fit_standby_needs_a_majority_and_no_pause(down, is_paused, takeover):
    nodes = voter_count(situations.running() | dict.fromkeys(down))
    assert standbys_of(nodes, "n1", is_paused=is_paused)[1].takeover is takeover


def test_stop_shows_in_history_monitor_and_metrics_and_failed_checks_raise_no_alarm(monkeypatch):
    service = pair()
    monkeypatch.setattr(Clock, "wall_ms", lambda clock: int(clock.now_ms()))
    service.call(service.led(), JobStopRequest(0, True, "migration"))
    service.run(100)
    for node in service.running:
        node.set_check(**REQUIRED)
    service.run(10_000)
    service.says(Level.DEGRADED, "(migration).     It stays stopped until you start it. Run: zraft job start")
    events = [event for node in service.running for event in node.events]
    assert why_ended(runs_of(events)[-1]) == "stopped by command (migration)"
    assert "JOB STOPPED by command: migration" in [each.text for each in happenings(events)]
    metrics = text_of(Reading(None, None, voters=voter_count(service.statuses()))).decode()
    values = dict(line.split() for line in metrics.splitlines() if line.startswith("zraft_job_"))
    assert float(values["zraft_job_stopped"]) == 1
    assert float(values["zraft_job_stopped_seconds"]) == pytest.approx(10, abs=0.5)
