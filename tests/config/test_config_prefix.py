"""A start notes a variable that is ours but lacks ``ZRAFT_``."""

import pytest

from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_ports_in_a_row
from zraft.config.environment import misspelt

LOWER = "ELECTION_TIMEOUT_LOWER_MILLIS"


@pytest.mark.parametrize("name", [LOWER, "ELECTION_TIMEOUT_UPPER_MS", "HEARTBEAT_REPEAT_MILLIS", "SCRIPT_LEADER_PATH"])
def test_note_gives_the_right_spelling(name):
    assert list(misspelt({name: "900"})) == [f"{name}: it is ignored, since it lacks the prefix; write ZRAFT_{name}"]


@pytest.mark.parametrize("name", ["LOG_LEVEL", "HOSTNAME", "APP_NAME", "NODES", "HEARTBEAT_INTERVAL_MS", "SCRIPT_NAME"])
def test_variable_of_another_program_gets_no_note(name):
    assert list(misspelt({name: "900"})) == []


@pytest.mark.parametrize("variables", [{LOWER: ""}, {LOWER: "900", f"ZRAFT_{LOWER}": "900"}])
def test_no_note_if_nothing_is_lost(variables):
    assert list(misspelt(variables)) == []


@pytest.mark.processes
@pytest.mark.parametrize("line", ["cluster up --nodes 1 --detach", "init --name a --listen tcp://127.0.0.1:{}"])
def test_start_in_the_background_prints_the_note_once(line):
    with temporary_cluster("zv") as cluster:
        cluster.environment[LOWER] = "900"
        done = cluster.run(*line.format(free_ports_in_a_row(4)).split())
        assert (done.stdout + done.stderr).count(f"write ZRAFT_{LOWER}") == 1
        cluster.control_line("down")
