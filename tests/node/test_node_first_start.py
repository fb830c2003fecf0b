"""At its first start with this version, a node with data does not join members of a release that is too old."""

import time
from contextlib import closing

import msgspec
import pytest

from tests.client.fake_cluster import FakeCluster
from zraft import __version__
from zraft.config import Election
from zraft.errors import ConfigError
from zraft.node import first_start
from zraft.node.bootstrap import open_storage
from zraft.raft.types import Entry, EntryKind, Membership
from zraft.releases import PREVIOUS
from zraft.storage import version_file
from zraft.storage.data_directory import RESTORING, beside, create_from_entries, unfinished_path
from zraft.wire.requests import Outcome, Reply


@pytest.fixture
def cluster():
    with closing(FakeCluster()) as made:
        yield made


def with_data(cluster, tmp_path, members=("n1", "n2", "n3"), **changes):
    """Return a configuration in which n1 has a data directory that this version has not used."""
    config = cluster.config
    storage = msgspec.structs.replace(config.storage, directory=str(tmp_path), segment_bytes=1 << 16)
    config = msgspec.structs.replace(config, storage=storage, **changes)
    entries = [Entry(1, 1, EntryKind.MEMBERSHIP, 0, msgspec.msgpack.encode(Membership(members)))]
    create_from_entries(
        tmp_path / "n1", entries, cluster_id=config.cluster_id, node="n1", disk_id="0" * 32, segment_bytes=1 << 16
    )
    return config


def run_versions(cluster, **versions):
    """Start these nodes; each answers with its version, or with a status that has none."""

    def answer(name, request, data):
        cluster.seen.append(name)
        return Reply(0, Outcome.DONE, {} if versions[name] is None else {"version": versions[name]})

    cluster.stop()
    cluster.answer = answer
    cluster.start(*versions)


def contents(directory):
    return {path: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize(("version", "named"), [("0.20.0", "0.20.0"), (None, "0.1.0")])
def test_node_beside_an_old_member_refuses_before_it_writes(cluster, tmp_path, version, named):
    config = with_data(cluster, tmp_path)
    run_versions(cluster, n2=f"{PREVIOUS}.0", n3=version)
    before = contents(tmp_path / "n1")
    with pytest.raises(ConfigError, match=f"n3 runs zraft {named}, .* only from {PREVIOUS}; stop all nodes") as caught:
        open_storage(config, "n1")
    assert caught.value.exit_code == 2
    assert contents(tmp_path / "n1") == before


def test_only_the_first_start_asks(cluster, tmp_path):
    config = with_data(cluster, tmp_path)
    run_versions(cluster, n2=f"{PREVIOUS}.0", n3=f"{PREVIOUS}.0")
    open_storage(config, "n1").close()
    assert sorted(cluster.seen) == ["n2", "n3"]
    run_versions(cluster, n2="0.20.0", n3="0.20.0")
    with pytest.raises(ConfigError, match="in use by another process"):  # This process keeps the lock.
        open_storage(config, "n1")
    assert sorted(cluster.seen) == ["n2", "n3"]


def test_directory_that_another_version_has_used_last_is_checked(cluster, tmp_path):
    config = with_data(cluster, tmp_path)
    (tmp_path / "n1" / version_file.NAME).write_text("0.22.99\n")
    run_versions(cluster, n2="0.20.0", n3="0.20.0")
    with pytest.raises(ConfigError, match="n2 runs zraft 0.20.0, n3 runs zraft 0.20.0"):
        open_storage(config, "n1")


def test_removed_member_does_not_count(cluster, tmp_path):
    config = with_data(cluster, tmp_path, members=("n1", "n2"))
    run_versions(cluster, n2=f"{PREVIOUS}.0", n3="0.20.0")
    open_storage(config, "n1").close()
    assert version_file.is_current(tmp_path / "n1")


def test_node_without_data_asks_no_member(cluster, tmp_path):
    config = with_data(cluster, tmp_path)
    run_versions(cluster, n1="0.20.0", n3="0.20.0")
    open_storage(config, "n2").close()
    assert cluster.seen == []


def test_silent_members_are_awaited_for_one_election_timeout(cluster, tmp_path, monkeypatch):
    config = with_data(cluster, tmp_path, election=Election(timeout_lower_ms=500, timeout_upper_ms=1_000))
    clock = [time.monotonic()]
    began = clock[0]
    monkeypatch.setattr(first_start, "monotonic", lambda: clock[0])
    monkeypatch.setattr(first_start, "readable", lambda sockets, wait_s: clock.append(clock.pop() + max(wait_s, 1e-6)))
    open_storage(config, "n1").close()
    assert clock[0] - began == pytest.approx(1.0, abs=0.001)


def test_no_node_refuses_once_a_member_is_upgraded():
    assert first_start.refusal({"n2": "0.20.0", "n3": f"{PREVIOUS}.0"})
    assert first_start.refusal({"n2": "0.20.0", "n3": __version__}) == ""


def test_restored_directory_needs_no_check(tmp_path):
    with beside(tmp_path / "n1", RESTORING):
        assert not version_file.is_current(unfinished_path(tmp_path / "n1", RESTORING))
    assert version_file.is_current(unfinished_path(tmp_path / "n1", RESTORING))
