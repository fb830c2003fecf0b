"""A cluster of one grows only if its node would found no second cluster after the loss of its data."""

import json
import select
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.node.node_rig import ENDS
from tests.support.awaiting import PATIENCE_S
from zraft import config
from zraft.config import Config
from zraft.node.background_reads import BackgroundReads
from zraft.node.growth import check_growth


def listed(**joins: bool) -> list[dict[str, object]]:
    return [{"id": id, "join": join, **{end: f"ipc:///{id}.{end}" for end in ENDS}} for id, join in joins.items()]


def written(place: Path, **joins: bool) -> Config:
    (place / "cluster.yaml").write_text(json.dumps({"nodes": listed(**joins)}))
    return config.load(place / "cluster.yaml", env={})


def refusal(started: Config) -> str:
    reads = BackgroundReads()
    said: list[str] = []
    check_growth(started, "n1", reads, said.append, 0)
    if not said:
        select.select([reads], [], [], PATIENCE_S)
        reads.finish(0)
    (why,) = said
    return why


@pytest.mark.parametrize("had_join", [False, True])
@pytest.mark.parametrize(
    ("joins", "is_refused"),
    [
        ({"n1": False}, True),
        ({"n1": False, "n2": True}, True),
        ({"n1": True}, False),
        ({"n1": False, "n2": False}, False),
    ],
)
def test_file_counts_as_it_is_now(tmp_path: Path, had_join: bool, joins: dict[str, bool], is_refused: bool) -> None:
    started = written(tmp_path, n1=had_join)
    written(tmp_path, **joins)
    why = refusal(started)
    assert f"join: true for n1 in {started.path} on its host" in why if is_refused else not why


@pytest.mark.parametrize("join", [False, True])
def test_start_counts_if_the_file_cannot_be_read(tmp_path: Path, join: bool) -> None:
    started = written(tmp_path, n1=join)
    Path(started.path).unlink()
    why = refusal(started)
    assert not why if join else "join: true" in why and "repair that file" in why


@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize("join", [False, True])
def test_node_that_a_variable_lists_needs_a_restart(tmp_path: Path, has_file: bool, join: bool) -> None:
    file = written(tmp_path, n1=not join).path if has_file else None
    why = refusal(config.load(file, env={"ZRAFT_NODES": json.dumps(listed(n1=join))}))
    assert not why if join else "join: true for n1 in ZRAFT_NODES, and restart it" in why


def test_node_that_a_program_lists_needs_a_restart() -> None:
    started = config.load(None, text=json.dumps({"nodes": listed(n1=False)}), env={})
    assert "join: true for n1 in its configuration, and restart it" in refusal(started)


def test_replica_that_dns_finds_may_always_grow(tmp_path: Path) -> None:
    found = config.load(None, env={"ZRAFT_DISCOVERY_DNS": "nodes.test", "ZRAFT_SECURITY_PLAIN_TEXT": "true"})
    assert not refusal(replace(found, nodes=written(tmp_path, n1=False).nodes))
