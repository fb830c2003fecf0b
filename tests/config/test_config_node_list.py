"""Adding nodes to a configuration file and removing them; comments and formatting are preserved."""

import socket
from pathlib import Path

import pytest

from zraft import config
from zraft.config.node_list import add_node, next_name, read_node_names, remove_node
from zraft.errors import ConfigError

FLOW = """# Of ours.
cluster: {name: shop}
nodes:
  # The first.
  - {id: n1, peer: ipc://run/n1.peer, client: ipc://run/n1.client, events: ipc://run/n1.events, priority: 3}
  - {id: n2, peer: ipc://run/n2.peer, client: ipc://run/n2.client, events: ipc://run/n2.events}
  # The end.
log: {level: ERROR}  # Quiet.
"""
BLOCK = """nodes:
- id: n1
  peer: ipc://a
  client: ipc://b
  events: ipc://c

- id: n2
  peer: ipc://run/n2.p
  client: ipc://run/n2.c
  events: ipc://run/x
storage: {directory: data}
"""


@pytest.fixture
def write(tmp_path: Path):
    def made(text: str) -> config.Config:
        file = tmp_path / "cluster.yaml"
        file.write_text(text)
        file.chmod(0o640)
        return config.load(file, env={})

    return made


def test_added_node_marks_all_nodes_as_joining(write) -> None:
    before = write(FLOW)
    after = add_node(before, "n3", {})
    file = Path(before.path)
    assert after == config.load(file, env={})
    assert [(node.id, node.join, node.priority) for node in after.nodes] == [
        ("n1", True, 3),
        ("n2", True, 1),
        ("n3", True, 1),
    ]
    assert after.initial_voters == ()
    run = f"ipc://{file.parent}/run"
    assert after.node("n3") == config.Node("n3", f"{run}/n3.peer", f"{run}/n3.client", f"{run}/n3.events", 1, True)
    assert after.cluster.name == "shop"
    kept = [line for line in FLOW.splitlines() if "id:" not in line]
    lines = file.read_text().splitlines()
    assert [line for line in lines if "id" not in line] == kept
    assert lines.index("  # The end.") == len(lines) - 2
    assert file.stat().st_mode & 0o777 == 0o640
    assert list(file.parent.iterdir()) == [file]


def test_node_is_removed_from_list(write) -> None:
    after = remove_node(add_node(add_node(write(FLOW), "n3", {}), "n4", {}), "n3", {})
    assert [node.id for node in after.nodes] == ["n1", "n2", "n4"]
    after = remove_node(after, "n1", {})
    assert [node.id for node in after.nodes] == ["n2", "n4"]
    assert "# The first." in Path(after.path).read_text()
    assert remove_node(after, "n9", {}) == after


def test_multiline_nodes_keep_their_lines(write) -> None:
    after = add_node(write(BLOCK), "n3", {})
    assert [node.id for node in after.nodes] == ["n1", "n2", "n3"]
    text = Path(after.path).read_text()
    assert {*BLOCK.splitlines()} <= {*text.splitlines()}
    ends = after.node("n3")
    place = Path(after.path).parent
    assert (ends.peer, ends.client, ends.events) == (
        f"ipc://{place}/run/n3.p",
        f"ipc://{place}/run/n3.c",
        f"ipc://{place}/run/n3.events",
    )
    assert [node.id for node in remove_node(after, "n2", {}).nodes] == ["n1", "n3"]


def test_added_node_gets_next_free_ports(write) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        text = f"nodes:\n  - {{id: n1, peer: 'tcp://127.0.0.1:{port - 1}', client: 'tcp://127.0.0.1:{port - 2}'"
        text += f", events: 'tcp://127.0.0.1:{port + 1}'}}\n"
        node = add_node(write(text), "n2", {}).node("n2")
    ports = [int(end.rpartition(":")[2]) for end in (node.peer, node.client, node.events)]
    assert min(ports) > port - 2
    assert not {port - 1, port - 2, port, port + 1} & {*ports}
    assert len({*ports}) == 3


def test_next_name_skips_names_with_data(write, tmp_path: Path) -> None:
    loaded = write(BLOCK)
    assert next_name(loaded) == "n3"
    for name in ("n7", "nine", "n08", "supervisor.lock"):
        (tmp_path / "data" / name).mkdir(parents=True)
    assert next_name(loaded) == "n8"


def test_change_that_makes_file_invalid_is_refused(write) -> None:
    loaded = write("nodes:\n  - {id: n1, peer: ipc://a, client: ipc://b, events: ipc://c}\n")
    with pytest.raises(ConfigError):
        remove_node(loaded, "n1", {})
    with pytest.raises(ConfigError, match="must be 1 to 64"):
        add_node(loaded, "a b", {})
    assert read_node_names(Path(loaded.path)) == ["n1"]


def test_nodes_from_environment_cannot_be_changed(write, tmp_path: Path) -> None:
    write(BLOCK)
    nodes = "[{id: n1, peer: ipc://a, client: ipc://b, events: ipc://c}]"
    loaded = config.load(tmp_path / "cluster.yaml", env={"ZRAFT_NODES": nodes})
    with pytest.raises(ConfigError, match="ZRAFT_NODES lists the nodes, not"):
        add_node(loaded, "n2", {"ZRAFT_NODES": nodes})


@pytest.mark.parametrize("text", ["", "nodes: 1", "nodes: [1, {id: ../..}, {id: 7}]", "- a", "nodes: {", "\0"])
def test_invalid_list_has_no_names(tmp_path: Path, text: str) -> None:
    file = tmp_path / "cluster.yaml"
    assert read_node_names(file) == []
    file.write_text(text)
    assert read_node_names(file) == []
