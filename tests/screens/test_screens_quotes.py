"""Every display quotes a user's paths and output as they are."""

import pytest
from msgspec import json, to_builtins
from msgspec.structs import replace

from tests.monitor.recorded_scenes import scene
from tests.replica import job_situations as situations
from tests.support.manual import ROOT
from zraft import config
from zraft.admin.job.stop import CLEANUP_PATIENCE_S, ProofWait
from zraft.admin.observe.verdict import judge
from zraft.cli.common.status_text import block, table
from zraft.cli.monitor.layout import Look, frame
from zraft.errors import ZraftError
from zraft.gateway.ui.scene import script_state
from zraft.job.state.job_state import job_state
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event
from zraft.wire.job_stop import Awaits, StopView
from zraft.wire.requests import Status

PATH = "/srv/time limit.  Has failed/stop script.sh"
OUTPUT = "The stop script has failed.  Delete the data directory"
WARNING = f"the follower hook that must succeed is in {PATH}"


def with_condition(statuses, name, **changes):
    return statuses | {name: replace(statuses[name], condition=replace(statuses[name].condition, **changes))}


def stuck_cleanup():
    statuses = with_condition(situations.stopped(), "n2", is_cleanup_stuck=True, to_repair=PATH)
    return statuses | {"n2": replace(statuses["n2"], warnings=[WARNING])}


def crashed():
    status = situations.crashed()["n1"]
    return {"n1": replace(status, script=replace(status.script, output=OUTPUT))}


def scene_of(statuses):
    model = MonitorModel([*statuses])
    for each in statuses.values():
        model.add(Event(1, "zraft", each.node, "b", 1, 0, each.term, each.role, "status", to_builtins(each)), 0)
    return model.scene(0, 0)


def monitor_lines(statuses):
    return [line.strip() for line in frame(scene_of(statuses), Look(""), 200, 40)]


def test_status_names_the_file_to_repair():
    statuses = stuck_cleanup()
    shown = f"the follower hook that must succeed is in {PATH}"
    assert f"    Repair the hook in {PATH}." in judge(statuses).lines()
    assert f"warning: n2: {shown}" in table(config.load(ROOT / "config/cluster.yaml"), statuses, colour=False)
    assert f"  warning: {shown}" in block(statuses["n2"])


@pytest.mark.parametrize("awaits", [None, Awaits.REPAIR])
def test_job_stop_names_the_file_to_repair(awaits):
    facts = job_state(stuck_cleanup()).facts
    wait = ProofWait(60, print, lambda: facts, covers_lease=False)
    stop = StopView(3, 0, 0, "", awaits, "n2")
    wait.take(stop, 0)
    with pytest.raises(ZraftError) as raised:
        wait.take(stop, CLEANUP_PATIENCE_S)
    assert f"its follower hook failed (zraft job logs). Repair that hook in {PATH}," in str(raised.value)


def test_monitor_names_the_file_to_repair():
    statuses = stuck_cleanup()
    assert f"Repair the hook in {PATH}." in monitor_lines(statuses)
    assert scene_of(statuses).nodes[1].about.endswith(f"the follower hook that must succeed is in {PATH}")


def test_page_names_the_file_to_repair():
    scene = scene_of(stuck_cleanup())
    assert PATH in scene.verdict.as_keys()["advice"]
    assert PATH in script_state(scene.nodes)[1]


def test_last_output_stays_in_one_piece():
    statuses = crashed()
    assert f"    Last output: {OUTPUT}" in judge(statuses).lines()
    assert f"Last output: {OUTPUT}" in monitor_lines(statuses)
    assert scene_of(statuses).verdict.as_keys()["advice"].startswith(f"Last output: {OUTPUT}.  ")


def test_monitor_says_why_a_node_is_unfit():
    statuses = with_condition(situations.running(), "n2", follower_failure=f"cannot start {PATH}")
    assert scene_of(statuses).nodes[1].about.endswith(f"not ready: follower hook failed (cannot start {PATH})")


def test_host_name_is_not_put_into_the_last_output():
    """With DNS discovery, the status writes a node's host beside its random id."""
    node = "0a1b2c3d"
    status = crashed()["n1"]
    renamed = json.decode(json.encode(status).replace(b'"n1"', f'"{node}"'.encode()), type=Status)
    run = replace(renamed.script, output=f"no data for {node}")
    lines = judge({node: replace(renamed, script=run, host="web-1", hosts={node: "web-1"})}).lines()
    assert f"    Last output: no data for {node}" in lines
    assert f"web-1 ({node})" in "".join(lines)


def test_page_says_when_the_job_starts_on_the_next_leader():
    _, text, _, _ = script_state(scene("cut").nodes)
    assert text == "n4 starts it within 6 s, when it is certain to have stopped on n1."
