"""The displays quote the last line of a failed follower hook, and say each thing once."""

import json

import pytest
from msgspec.structs import replace

from tests.support.manual import ROOT
from zraft import config
from zraft.admin.observe.notices import sight_of
from zraft.admin.observe.verdict import judge
from zraft.cli.common.status_text import block, table
from zraft.cli.job.status import Report, as_lines
from zraft.cli.status import as_json
from zraft.job.state.job_state import Cause, job_state
from zraft.wire.fitness import Condition
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView, ScriptRun

LINE = "kill: (2862) - No such process"
PATH = "/srv/app/down.sh"
CONFIG = config.load(ROOT / "config/cluster.yaml")


def node(name, **fields):
    role = "leader" if name == "n1" else "follower"
    status = Status(name, f"ipc://{name}", role, 4, "n1", None, 9, 9, 9, 1, 900, True, 50.0, 1, has_job=True)
    lease = LeaseView("n1", 4, 6_000, held=True)
    return replace(
        status, **{"voters": ["n1", "n2", "n3"], "script_lease": lease, "condition": Condition(has_job=True)} | fields
    )


def failed(name, *, is_stuck=True, how="exit code 1", line=LINE):
    path = PATH if is_stuck else ""
    warnings = [f"the follower hook failed ({how}): zraft hooks history"]
    warnings += [f"the follower hook that must succeed is in {path}"] if path else []
    own = Condition(has_job=True, follower_failure=how, is_cleanup_stuck=is_stuck, to_repair=path)
    return node(name, condition=own, warnings=warnings, follower_output=line)


def cluster(*others):
    leader = node("n1", script=ScriptRun("runs", 4, 5_000), condition=Condition(has_job=True, is_holder=True))
    return {each.node: each for each in (leader, node("n2"), node("n3"), *others)}


def status_screen(statuses):
    verdict = judge(statuses)
    return "\n".join([*verdict.lines(), *table(CONFIG, statuses, colour=False, wide=False, verdict=verdict)])


def job_screen(statuses):
    return "\n".join(as_lines(Report(job_state(statuses))))


@pytest.mark.parametrize("names", [["n2"], ["n2", "n3"]])
@pytest.mark.parametrize("is_stuck", [True, False])
def test_each_thing_is_said_once(names, is_stuck):
    statuses = cluster(*(failed(name, is_stuck=is_stuck) for name in names))
    screen = status_screen(statuses)
    assert [screen.count(text) for text in (LINE, "exit code 1", PATH)] == [1, 1, int(is_stuck)]
    assert job_screen(statuses).count(LINE) == 1
    assert "\n".join(block(statuses["n2"])).count(LINE) == 1


def test_other_failure_of_a_second_node_is_shown_too():
    statuses = cluster(failed("n2"), failed("n3", how="exit code 2", line="the stop script has failed"))
    screen = status_screen(statuses)
    assert "warning: n3: the follower hook failed (exit code 2)" in screen
    assert "warning: n3: last output of the follower hook: the stop script has failed" in screen
    assert "warning: n2" not in screen
    assert "follower hook on n3: the stop script has failed" in job_screen(statuses)


def test_blocked_takeover_quotes_the_line_once():
    holder = PowerOffView("n2", HolderState.STOP_FAILED, failure="exit code 1")
    statuses = cluster(node("n1", script_lease=LeaseView("n2", 3, 6_000, held=False, power_off=holder)), failed("n2"))
    assert job_state(statuses).cause is Cause.TAKEOVER_BLOCKED
    assert f"    Last output: {LINE}" in judge(statuses).lines()
    assert [status_screen(statuses).count(text) for text in (LINE, "exit code 1", PATH)] == [1, 1, 1]


def test_json_keeps_its_warnings():
    statuses = cluster(failed("n2"))
    shown = json.loads(as_json(CONFIG, statuses, verdict=judge(statuses)))
    assert shown["nodes"][1]["warnings"] == statuses["n2"].warnings


def test_notices_do_not_have_the_line():
    assert LINE not in str(sight_of(cluster(failed("n2")), {}))
