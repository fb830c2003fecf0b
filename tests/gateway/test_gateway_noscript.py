"""The page of a user who has given no leader script."""

import pytest

from zraft.gateway.ui.scene import script_state
from zraft.monitor.noderow import NodeRow
from zraft.wire.requests import Status
from zraft.wire.scriptlease import ScriptRun


@pytest.mark.parametrize(
    ("run", "has_script", "text"),
    [
        (None, False, "--leader-script"),
        (ScriptRun("done", 1, 0, is_bundled=True), False, "--leader-script"),
        (ScriptRun("failed", 1, 0, is_bundled=True), False, "Failed on n1"),
        (None, True, "None has run"),
        (ScriptRun("done", 1, 0), True, "Succeeded on n1"),
    ],
)
def test_page_says_how_to_add_a_script(run, has_script, text) -> None:
    status = Status("n1", "", "leader", 1, "n1", None, 1, 1, 1, 0, 9, True, 1.0, 1, script=run, has_script=has_script)
    assert text in script_state([NodeRow("n1", "*", "LEADER", None, 0, status, "")])[1]
