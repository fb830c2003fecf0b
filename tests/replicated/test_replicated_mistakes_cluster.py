"""Real clusters whose machine raises, is slow, or cannot restore its snapshot."""

from contextlib import closing

import pytest

from tests.replicated.mistaken import place
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from zraft import Client, config
from zraft.client.observe.subscriptions import Subscriptions
from zraft.errors import MachineFailed

pytestmark = pytest.mark.processes


@pytest.fixture
def clusters():
    with temporary_cluster("zm") as made:
        made.environment |= {"ZRAFT_MACHINES": '{tags: "tests.replicated.mistaken:Tags"}'}
        yield made


def connect(clusters):
    return Client(clusters.directory / "cluster.yaml", timeout_s=45)


def test_node_gets_through_commands_that_take_longer_than_a_hung_one_may(clusters):
    clusters.environment["ZRAFT_SUPERVISOR_HUNG_AFTER_MS"] = "1500"
    clusters.ready("--nodes", "1")
    events = Subscriptions(config.load(clusters.directory / "cluster.yaml", env={}), ["n1"], ["status"])

    def statuses():
        return [event.data for heard in events.read(events.wait(100)) for event in heard.events]

    with closing(events), connect(clusters) as client:
        with pytest.raises(MachineFailed):
            client.command("tags", b"raise")
        eventually("a status", statuses)
        assert client.command("tags", b"2.5") == b"1"
        assert eventually("the next status", lambda: [each for each in statuses() if each["warnings"]])[0]["healthy"]
    clusters.printed(f"the state machine tags failed: KeyError: 'a' ({place('raises')})")
    clusters.printed(place("raises").replace(",", '",') + ", in query")
    clusters.printed(f"the state machine tags has been in a command ({place('sleeps')}) for ")
    clusters.printed("n1 has been in a method of the state machine tags for ")
    assert " s for the command tag 2.5; " in clusters.printed("the state machine tags took ")
    assert " s for the command tag 2.5; " in clusters.run("status").stdout
    assert clusters.status()["n1"]["restarts"] == 0
    assert not any("a value of a variable" in line for line in clusters.lines)


def test_many_short_calls_cause_no_election(clusters):
    clusters.ready("--nodes", "3")
    with connect(clusters) as client:
        client.command("tags", b"")
        terms = {row["term"] for row in clusters.status().values()}
        for submit in (client.submit_command, client.submit_query):
            assert [submit("tags", b"0.002") for _ in range(1_000)][-1].result() == b"1001"
    assert {row["term"] for row in clusters.status().values()} == terms


def test_start_that_fails_by_restore_ends_at_once_and_loses_nothing(clusters):
    clusters.environment["ZRAFT_STORAGE_SNAPSHOT_BYTES"] = str(1 << 20)
    clusters.ready("--nodes", "1")
    with connect(clusters) as client:
        client.command("tags", b"")
        for _ in range(5):
            client.kv.put("filler", bytes(1 << 18))
        eventually("a snapshot", lambda: list(clusters.directory.rglob("*.snap")))
    clusters.end()
    before = {path: path.read_bytes() for path in clusters.directory.rglob("*.snap")}
    said = clusters.run("cluster", "up", "--detach", code=2, MISTAKEN_RESTORE="1").stderr
    assert "the state machine tags cannot restore" in said and place("decodes") in said and "damaged" not in said
    assert {path: path.read_bytes() for path in clusters.directory.rglob("*.snap")} == before
    clusters.ready()
    with connect(clusters) as client:
        assert client.query("tags", b"") == b"1"
