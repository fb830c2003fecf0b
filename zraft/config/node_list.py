"""Adds nodes to a configuration file and removes them. Comments and formatting are preserved.

A new node gets ``join: true``. The first change also sets it for all existing nodes: from then on the cluster keeps its
own list of members. A node without data must then wait to be added, and not start another cluster with the nodes
in the list.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from zraft.config import endpoints
from zraft.config.edit import rewrite, with_value, without
from zraft.config.environment import read_text
from zraft.config.loading import load
from zraft.config.schema import Config, Node
from zraft.config.yaml_reader import read
from zraft.errors import ConfigError
from zraft.raft.types import Endpoints, NodeId
from zraft.system.ports import is_free

_ENDPOINTS = ("peer", "client", "events")
NUMBERED = re.compile(r"n([1-9][0-9]{0,5})")
"""The form of names that `next_name` returns."""
_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}")


def add_node(config: Config, name: NodeId, env: Mapping[str, str]) -> Config:
    """Add a node to the configuration file, after the last one; return the new configuration.

    Its endpoints are similar to those of the last node: socket paths with its own name, or the next free ports.

    Raises
    ------
    ConfigError
        The file cannot be changed, or a variable or flag lists the nodes instead.
    """
    text, items = _read_items(config, env)
    value = {"id": name, **_similar_endpoints(config, items[-1], name), "join": True}
    text = with_value(_mark_joining(text, items), ("nodes", len(items)), value)
    return _write(config, text, env, {*(node.id for node in config.nodes), name})


def has_own_gateway(node: Node) -> bool:
    """Return whether the operator runs the gateway of a node: one with TLS, or one that other hosts can reach."""
    url = node.http
    return url is not None and not (url.startswith("http:") and endpoints.is_loopback(endpoints.host_of(url)))


def with_gateways(text: str, config: Config, port: int, env: Mapping[str, str]) -> str:
    """Return the text of `config` with an `http` endpoint on this host for each node, from `port` up.

    Port 0 removes these endpoints. A node that `has_own_gateway` always keeps its endpoint. Raises as `add_node` does.
    """
    _check_file_lists_nodes(config, env)
    for number, node in enumerate(config.nodes):
        wanted = f"http://127.0.0.1:{port + number}" if port else None
        if not has_own_gateway(node) and node.http != wanted:
            place = ("nodes", number, "http")
            text = without(text, place) if wanted is None else with_value(text, place, wanted)
    return text


def remove_node(config: Config, name: NodeId, env: Mapping[str, str]) -> Config:
    """Remove a node from the configuration file; return the new configuration; raises as `add_node` does."""
    text, items = _read_items(config, env)
    text = _mark_joining(text, items)
    for number, item in enumerate(items):
        if item["id"] == name:
            text = without(text, ("nodes", number))
    return _write(config, text, env, {node.id for node in config.nodes} - {name})


def set_endpoints(config: Config, moves: Mapping[NodeId, Endpoints], env: Mapping[str, str]) -> Config:
    """Write the endpoints of `moves` into the file; return the new configuration, or raise as `add_node` does.

    If a node's `http` or `listen` names its old host, that is replaced by the new one too.
    """
    text, items = _read_items(config, env)
    nodes = list(config.nodes)
    for number, item in enumerate(items):
        if (to := moves.get(nodes[number].id)) is not None:
            old = nodes[number].peer.removeprefix("tcp://").rpartition(":")[0]
            new = to.peer.removeprefix("tcp://").rpartition(":")[0]
            # The old host, at the start of an address or after the "//" of a URL.
            host = re.compile(rf"(^|//){re.escape(old)}(?=:|$)")
            with_new_host = {
                key: host.sub(rf"\g<1>{new}", str(item[key])) for key in ("http", "listen") if item.get(key)
            }
            changed = msgspec.structs.asdict(to)
            for key, value in (changed | with_new_host).items():
                text = with_value(text, ("nodes", number, key), value)
            nodes[number] = msgspec.structs.replace(nodes[number], **changed)
    return _write(msgspec.structs.replace(config, nodes=tuple(nodes)), text, env, {node.id for node in nodes})


def with_priority(text: str, config: Config, name: NodeId, priority: int, env: Mapping[str, str]) -> str:
    """Return the text of `config` with another priority for a node; raises as `add_node` does."""
    _check_file_lists_nodes(config, env)
    number = [node.id for node in config.nodes].index(name)
    return with_value(text, ("nodes", number, "priority"), priority)


def read_node_names(file: Path) -> list[NodeId]:
    """Return the names of the nodes in a file; skips what it cannot read, and ignores other mistakes."""
    try:
        document = read(read_text(file, "the configuration")).value
    except ConfigError:
        return []
    nodes = document.get("nodes") if isinstance(document, dict) else None
    names = [node.get("id") for node in nodes or () if isinstance(node, dict)] if isinstance(nodes, list) else []
    return [name for name in names if isinstance(name, str) and _NAME.fullmatch(name)]


def next_name(config: Config) -> NodeId:
    """Return the next unused name, such as n6 after n5; skips names for which there is still a data directory."""
    directory = Path(config.storage.directory)
    used = [node.id for node in config.nodes] + (os.listdir(directory) if directory.is_dir() else [])
    numbers = [int(match[1]) for name in used if (match := NUMBERED.fullmatch(name))]
    return f"n{max(numbers, default=0) + 1}"


def _check_file_lists_nodes(config: Config, env: Mapping[str, str]) -> None:
    if "nodes" in config.origins:
        raise ConfigError(f"{config.origins['nodes']} lists the nodes, not {config.path}; change the list there")
    if env.get("ZRAFT_CONTAINER_PORT"):
        raise ConfigError("ZRAFT_CONTAINER_PORT is the port of one node, and more would share it; unset it")


def _read_items(config: Config, env: Mapping[str, str]) -> tuple[str, list[dict[str, Any]]]:
    """Return the text of the file, and its list of nodes; raise `ConfigError` if the file is invalid now."""
    _check_file_lists_nodes(config, env)
    text = read_text(Path(config.path), "the configuration")
    load(config.path, text=text, env=env)  # The user may be editing the file.
    return text, read(text).value["nodes"]


def _mark_joining(text: str, items: list[dict[str, Any]]) -> str:
    """Return the text with ``join: true`` for every node."""
    for number in range(len(items)):
        text = with_value(text, ("nodes", number, "join"), True)
    return text


def _similar_endpoints(config: Config, like: Mapping[str, Any], name: NodeId) -> dict[str, str]:
    """Return endpoints for node `name` that are similar to those of the node `like`."""
    taken = {endpoint for node in config.nodes for endpoint in (node.peer, node.client, node.events)}
    found: dict[str, str] = {}
    for end in _ENDPOINTS:
        text = str(like[end])
        if text.startswith("ipc://"):
            head, _, tail = text.rpartition("/")
            file = tail.replace(str(like["id"]), name) if str(like["id"]) in tail else f"{name}.{end}"
            found[end] = f"{head}/{file}"
        else:
            found[end] = _next_free_endpoint(text, taken | {*found.values()})
    if like.get("http"):
        scheme, _, place = str(like["http"]).removesuffix("/").partition("://")
        others = {f"tcp://{node.http.partition('://')[2]}" for node in config.nodes if node.http}
        found["http"] = f"{scheme}://{_next_free_endpoint(f'tcp://{place}', taken | others).removeprefix('tcp://')}"
    return found


def _next_free_endpoint(like: str, taken: set[str]) -> str:
    """Return the tcp endpoint with the first free port after that of `like`."""
    host, _, number = like.rpartition(":")
    for port in range(int(number) + 1, 1 << 16):
        endpoint = endpoints.with_port(like, port)
        if endpoint not in taken and is_free(host.removeprefix("tcp://").strip("[]"), port):
            return endpoint
    raise ConfigError(f"no port above {number} is free on {host}; give the node endpoints by hand")


def _write(config: Config, text: str, env: Mapping[str, str], names: set[NodeId]) -> Config:
    """Replace the file by `text`, after a check that only the expected nodes have changed."""
    after = load(config.path, text=text, env=env)
    before = {node.id: node for node in config.nodes}
    moved = [node.id for node in after.nodes if node.id in before and _ends(node) != _ends(before[node.id])]
    if {node.id for node in after.nodes} != names or moved:
        raise ConfigError(
            f"{config.path}: nodes: the list was edited since the start; run zraft cluster restart, or undo the edit"
        )
    rewrite(Path(config.path), text)
    return after


def _ends(node: Node) -> tuple[str, str, str]:
    return node.peer, node.client, node.events
