"""The page of a user who has given no leader script."""

import json

import msgspec
import pytest

from tests.wire.whole_events import whole
from zraft.config import Config
from zraft.config.schema import Node
from zraft.gateway.ui.scene import NO_SCRIPT, Picture, script_state
from zraft.monitor.feed import Arrival
from zraft.monitor.node_row import NodeRow
from zraft.wire.events import Event
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView, ScriptRun

LEADER = Status("n1", "", "leader", 1, "n1", None, 1, 1, 1, 0, 9, True, 1.0, 1)


@pytest.mark.parametrize(
    ("run", "has_job", "text"),
    [
        (None, False, "-- CMD"),
        (ScriptRun("done", 1, 0, is_bundled=True), False, "-- CMD"),
        (ScriptRun("failed", 1, 0, is_bundled=True), False, "Failed on n1"),
        (None, True, "has not run"),
        (ScriptRun("done", 1, 0), True, "The leader hook succeeded"),
    ],
)
def test_page_says_how_to_add_a_script(run, has_job, text) -> None:
    status = msgspec.structs.replace(LEADER, script=run, has_job=has_job)
    assert text in script_state([NodeRow("n1", "*", "LEADER", None, 0, status, "")])[1]


def test_page_does_not_wait_for_the_bundled_script_of_a_silent_node() -> None:
    status = msgspec.structs.replace(LEADER, script=ScriptRun("runs", 1, 0, is_bundled=True), has_job=False)
    assert script_state([NodeRow("n1", " ", "paused", None, 0, status, "")])[1] == NO_SCRIPT


@pytest.mark.parametrize(("is_bundled", "output"), [(True, []), (False, ["hello"])])
def test_page_shows_only_the_output_of_a_script_of_the_user(is_bundled: bool, output: list[str]) -> None:
    status = msgspec.structs.replace(LEADER, script_lease=LeaseView("n1", 1, 0, True, paused=True))
    printed = {"event": "leader", "state": "output", "line": "hello", "is_bundled": is_bundled}
    picture = Picture(Config((Node("n1", "", "", ""),)))
    for seq, (kind, data) in enumerate([("status", msgspec.to_builtins(status)), ("hook", printed)]):
        picture.add(Arrival(0.0, 0, Event(1, "zraft", "n1", "b", seq, 0, 1, "leader", kind, whole(kind, data))))
    assert json.loads(picture.parts(0.0, 0)["script"])["output"] == output
