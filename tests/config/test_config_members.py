"""The recorded members add to the nodes of a configuration, and never break it."""

from pathlib import Path

import pytest

from zraft import config
from zraft.config.members import with_members, write_members
from zraft.raft.types import Endpoints

TEXT = """
cluster: {name: %s}
nodes: [{id: b, peer: "tcp://b:1", client: "tcp://b:2", events: "tcp://b:3"}]
membership: {file: members.json}
"""
MEMBERS = {name: Endpoints(*(f"tcp://old-{name}:{port}" for port in (1, 2, 3))) for name in "abc"}


def nodes(place: Path, cluster: str = "prod") -> list[tuple[str, str]]:
    loaded = config.load(place / "cluster.yaml", text=TEXT % cluster, env={})
    return [(node.id, node.client) for node in with_members(with_members(loaded)).nodes]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    write_members(config.load(tmp_path / "cluster.yaml", text=TEXT % "prod", env={}), MEMBERS)
    return tmp_path / "members.json"


def test_members_follow_the_node_of_this_machine(file: Path):
    assert nodes(file.parent) == [("b", "tcp://b:2"), ("a", "tcp://old-a:2"), ("c", "tcp://old-c:2")]


def test_members_of_another_cluster_are_ignored(file: Path):
    assert nodes(file.parent, "test") == [("b", "tcp://b:2")]


@pytest.mark.parametrize("content", [b"", b"[]", b'{"cluster_id": "\xff"}', None])
def test_damaged_or_missing_file_leaves_the_own_node(file: Path, content: bytes | None):
    file.unlink() if content is None else file.write_bytes(content)
    assert nodes(file.parent) == [("b", "tcp://b:2")]


def test_invalid_members_are_left_out(file: Path):
    file.write_text(file.read_text().replace("tcp://old-a:2", "a").replace('"c"', '"../c"'))
    assert nodes(file.parent) == [("b", "tcp://b:2")]
