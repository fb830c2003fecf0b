"""Loads a configuration: reads the file, the environment and the flags, and checks the result."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from zraft.config import endpoints, validation
from zraft.config.environment import (
    CONTAINER_PORT,
    MACHINES,
    NODES,
    PRIORITY,
    container_port,
    options,
    priority,
    read_text,
)
from zraft.config.project_paths import Base, FileBase
from zraft.config.schema import OPTIONS, Config, Node
from zraft.config.settings import Layer, Settings
from zraft.config.up_options import Additions
from zraft.config.yaml_reader import Document, read
from zraft.errors import ConfigError
from zraft.keys import is_secret
from zraft.raft.types import NodeId

_MISTAKES_MAX = 50


def load(
    path: str | Path | None,
    *,
    text: str | None = None,
    env: Mapping[str, str] | None = None,
    overrides: Mapping[str, object] | None = None,
    on_unknown: Callable[[str], None] | None = None,
) -> Config:
    """Read, merge and check the configuration.

    Parameters
    ----------
    path
        The YAML file; None if the variables are the whole configuration.
    text
        Text to use instead of the file's content; the file need not exist then.
    env
        Environment variables; by default those of the process.
    overrides
        Command-line flags, as ``{"section.key": value}``; None means that the flag was not given.
    on_unknown
        For a caller that only reaches or stops running nodes: unknown options are ignored, and this gets a line for
        each. One that may affect the connection is still a mistake; see `zraft.config.typos`.

    Raises
    ------
    ConfigError
        With one line for each mistake.
    """
    env = os.environ if env is None else env
    shown = "the environment" if path is None else str(path)
    base = FileBase(shown)
    if text is None:
        text = "{}" if path is None else read_text(Path(path), "the configuration")
    document = read(text)
    settings = _of_document(document, shown, base)
    additions = Additions.of(env)  # The flags and defaults that ``zraft cluster up`` passes to its nodes.
    warnings = _put_environment(settings, env)
    _put_overrides(settings, overrides or {})
    settings.supply_hooks()
    additions.put_flags(settings)
    is_unreadable = document.value is None and document.mistakes
    if "nodes" not in settings.sources and not is_unreadable and settings.values["discovery.dns"] is None:
        settings.mistakes.append(f"{shown}: nodes: missing; list at least one node with id, peer, client and events")
    settings.mistakes.extend(validation.mistakes(settings))
    if settings.mistakes and is_secret(text):  # Any other message would quote it.
        raise ConfigError(
            f"{shown}: seems to be a secret file, not a configuration;"
            " name it in security.secret_file, or use a file of zraft key create"
        )
    if on_unknown is not None and _has_only_typos(settings):
        for line in _truncate(settings.mistakes):
            on_unknown(line)
    elif settings.mistakes:
        raise ConfigError(*_truncate(settings.mistakes))
    value_warnings = list(validation.warnings(settings))
    warning_lines = (*warnings, *(f"{place}: {text}" for place, text in value_warnings))
    warning_keys = (*warnings, *(text for _, text in value_warnings))
    additions.put_defaults(settings)
    file = "" if path is None else str(base.file)
    return settings.config(file, warning_lines, warning_keys)


def _has_only_typos(settings: Settings) -> bool:
    """Return whether each mistake is an ignorable option, or a conflict that its default may have caused."""
    return bool(settings.ignorable) and {*settings.mistakes} <= {*settings.ignorable, *validation.conflicts(settings)}


def load_again(path: str | None) -> Config:
    """Load the file of a running client again, for a new key or cluster id. Unknown options must not prevent that."""
    return load(path, on_unknown=lambda _: None)


def load_file_alone(path: str, text: str | None = None) -> Config:
    """Return what a file says without any variable; raise `ConfigError` if it cannot be read. It may be incomplete.

    `text` is as for `load`.
    """
    text = read_text(Path(path), "the configuration") if text is None else text
    settings = _of_document(read(text), path, FileBase(path))
    settings.supply_hooks()
    if settings.mistakes:
        raise ConfigError(*_truncate(settings.mistakes))
    return settings.config(path, tuple(validation.mistakes(settings)))  # Variables may resolve these conflicts.


def _of_document(document: Document, shown: str, base: Base) -> Settings:
    """Return the defaults, overridden by a file's content. `shown` is the file's name in messages."""
    settings = Settings()
    settings.mistakes.extend(f"{shown}:{line}: {why}" for line, why in document.mistakes)
    _put_defaults(settings, Layer(shown, base, strict=True))
    settings.put_document(document.value, Layer(shown, base, strict=True, lines=document.lines))
    return settings


def refuse_discovery(name: str | None, command: str) -> None:
    """Raise `ConfigError` if the nodes are found by a name, for a command that needs a list of them."""
    if name:
        raise ConfigError(
            f"{command} needs a list of nodes, but these are found by the name {name} (discovery.dns,"
            " ZRAFT_DISCOVERY_DNS); start each with zraft node run, and see them with zraft status"
        )


def apply_container_port(config: Config, node_id: NodeId, *, env: Mapping[str, str] | None = None) -> Config:
    """Return the configuration with the endpoints of one node moved to ``ZRAFT_CONTAINER_PORT``, if that is set.

    The node listens on this port for peers, on the next one for clients, and on the one after for monitors. Other
    processes still use the ports in the file, which the container system must map to these.
    """
    port = container_port(os.environ if env is None else env)
    if port is None:
        return config
    node = config.node(node_id)
    try:
        moved = msgspec.structs.replace(
            node,
            peer=endpoints.with_port(node.peer, port),
            client=endpoints.with_port(node.client, port + 1),
            events=endpoints.with_port(node.events, port + 2),
        )
    except ValueError as error:
        raise ConfigError(
            f"ZRAFT_CONTAINER_PORT: {node_id}: {error}; unset it, or give the node tcp endpoints"
        ) from error
    nodes = tuple(moved if other.id == node_id else other for other in config.nodes)
    twice = list(
        validation.endpoints_used_twice(
            [msgspec.structs.asdict(n) for n in nodes],
            config.supervisor.control,
            {"nodes": CONTAINER_PORT},
            {"nodes": CONTAINER_PORT},
        )
    )
    if twice:
        raise ConfigError(*twice)
    return msgspec.structs.replace(config, nodes=nodes)


def listening(config: Config, node_id: NodeId, *, env: Mapping[str, str] | None = None) -> Node:
    """Return a node with the endpoints to which it binds. Others use the endpoints in the configuration.

    They differ with ``listen``, and with ``ZRAFT_CONTAINER_PORT``: behind a published port, the address is another one
    too, so the node then listens on all addresses.
    """
    env = os.environ if env is None else env
    node = apply_container_port(config, node_id, env=env).node(node_id)
    host, port = endpoints.split_listener(node.listen) if node.listen else (None, None)
    if container_port(env) is not None:
        port = None
        everywhere = "[::]" if node.peer.startswith("tcp://[") else "0.0.0.0"  # noqa: S104 - inside a container
        host = host or (None if endpoints.is_private(node.peer) else everywhere)
    if host is None:
        return node
    bound = []
    for offset, endpoint in enumerate((node.peer, node.client, node.events)):
        own_port = endpoint.rpartition(":")[2] if port is None else port + offset
        bound.append(f"tcp://{host}:{own_port}")
    peer, client, events = bound
    return msgspec.structs.replace(node, peer=peer, client=client, events=events)


def apply_priority(config: Config, node_id: NodeId, *, env: Mapping[str, str] | None = None) -> Config:
    """Return the configuration with the priority of one node set to ``ZRAFT_PRIORITY``, if that is set."""
    chosen = priority(os.environ if env is None else env)
    if chosen is None:
        return config
    config = msgspec.structs.replace(config, origins=config.origins | {f"nodes.{node_id}.priority": PRIORITY})
    return _replace_node(config, node_id, priority=chosen)


def apply_join(config: Config, node_id: NodeId) -> Config:
    """Return the configuration with `join` set for one node, so that it does not start a new cluster."""
    return _replace_node(config, node_id, join=True)


def _replace_node(config: Config, node_id: NodeId, **changed: Any) -> Config:
    own = config.node(node_id)
    nodes = [msgspec.structs.replace(node, **changed) if node is own else node for node in config.nodes]
    return msgspec.structs.replace(config, nodes=tuple(nodes))


def _put_defaults(settings: Settings, layer: Layer) -> None:
    for key, field in OPTIONS.items():
        settings.put(key, field.default, layer)


def _put_environment(settings: Settings, env: Mapping[str, str]) -> list[str]:
    warnings: list[str] = []
    for given in options(env, settings.mistakes, warnings):
        layer = Layer(given.variable, Base(Path.cwd()), strict=False)
        if given.variable == NODES:
            settings.put_text("nodes", str(given.value), layer)
        elif given.variable == MACHINES:
            settings.put_text("machines", str(given.value), layer)
        else:
            settings.put(given.key, given.value, layer)
    for check in (container_port, priority):
        try:
            check(env)
        except ConfigError as error:
            settings.mistakes.extend(error.mistakes)
    return warnings


def _put_overrides(settings: Settings, overrides: Mapping[str, Any]) -> None:
    for key, value in overrides.items():
        layer = Layer(_flag(key), Base(Path.cwd()), strict=False)
        if value is not None and key == "nodes":
            settings.put_nodes(value, layer)
        elif value is not None:
            settings.put(key, os.fspath(value) if isinstance(value, Path) else value, layer)


def _flag(key: str) -> str:
    """Return the name of the flag for an option."""
    return "--" + key.replace(".", "-").replace("_", "-")


def _truncate(mistakes: list[str]) -> list[str]:
    if len(mistakes) <= _MISTAKES_MAX:
        return mistakes
    return [*mistakes[:_MISTAKES_MAX], f"and {len(mistakes) - _MISTAKES_MAX} more mistakes"]
