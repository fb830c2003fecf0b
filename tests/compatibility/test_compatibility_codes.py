"""Texts that released nodes, clients and event files use as codes. Another wording would break mixed versions."""

import json
import shutil

import pytest

from tests.compatibility.released_versions import LATEST, unpack
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from zraft.machines.kv.commands import UNKNOWN_COMMAND, UNKNOWN_QUERY
from zraft.raft.messages import REMOVED
from zraft.wire import transfer_words
from zraft.wire.requests import FOREIGN_SESSION, OVERTAKEN, REVOKED
from zraft.wire.split_brain import SPLIT_BRAIN

RELEASED = {
    "it is no member any more": REMOVED,
    "not a command of kv": UNKNOWN_COMMAND,
    "not a query of kv": UNKNOWN_QUERY,
    "stopping": transfer_words.STOPPING.text,
    "transferred by command": transfer_words.BY_COMMAND.text,
    "drained": transfer_words.DRAINED.text,
    "health check fails": transfer_words.CHECK_FAILS.text,
    "not applied now": OVERTAKEN,
    "this key was revoked, or has expired; ask for a new one: zraft key create": REVOKED,
    "this session was opened with another key": FOREIGN_SESSION,
    "SPLIT BRAIN": SPLIT_BRAIN,
}
"""The texts of the previous release, and their constants."""


@pytest.mark.parametrize("text", RELEASED)
def test_code_is_the_text_that_released_versions_compare(text):
    assert RELEASED[text] == text


@pytest.mark.processes
def test_previous_release_calls_a_crash_a_crash():
    """The events of the job's node are lost, so only the transfer that its successor has recorded tells of the crash."""
    with temporary_cluster("zc") as cluster:
        old = {"PYTHONPATH": str(unpack(LATEST, cluster.place / "code"))}
        crash = cluster.place / "crash"
        cluster.up("--wait", "--", "sh", "-c", f"until rm {crash} 2>/dev/null; do sleep 0.1; done; exit 3", nodes=3)

        def history(**variables):
            # The command exits with 3 if the cluster is down, but still prints what the event files show.
            return json.loads(cluster.run("job", "history", "--json", code=None, **variables).stdout)

        def crashed_node():
            runs = history()
            return next((run["node"] for run in runs if run["cause"] == "crash"), None) if len(runs) > 1 else None

        crash.touch()
        node = eventually("the job has crashed, and has started again", crashed_node)
        assert [run["node"] for run in history(**old) if run["cause"] == "crash"] == [node]
        cluster.control("down")
        (events,) = cluster.place.rglob(f"{node}/events")
        shutil.rmtree(events)
        (run,) = (run for run in history(**old) if run["node"] == node)
        assert (run["cause"], run["reason"]) == ("crash", "crashed (exit code 3)")
