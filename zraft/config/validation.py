"""Checks the values of a configuration against each other, and warns about settings that are probably unintended.

In all functions, `value` has the value of each option by its key, and `at` has the place where that was set, such as
``FILE:LINE``. `origins` has only the options that a variable or a flag has set. If two options conflict, the message
prefers the one in `origins`.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, get_args

from zraft.config import endpoints
from zraft.config.job import managed
from zraft.config.schema import HookProgram, Level
from zraft.config.settings import Settings
from zraft.keys import read_key
from zraft.managed.command_line import split

LEVELS = get_args(Level)
RATIO_MIN = 5
"""With fewer heartbeats per election timeout, one lost heartbeat may look like a failed leader."""
_NODE_ID = re.compile(r"[A-Za-z0-9._-]{1,64}")
_CLUSTER_ID = re.compile(r"[0-9A-Fa-f]{16}")
_CLUSTER_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")
_ENDPOINTS = ("peer", "client", "events")
_HEARTBEAT = "heartbeat.interval_ms"
_LOWER = "election.timeout_lower_ms"
_CONTROL = "supervisor.control"
_YIELD = "hooks.yield_after_ms"
_GRACE = "hooks.grace_ms"
_MANAGED = "hooks.managed"
_POWER_OFF = "hooks.power_off"
_STOP_GRACE = "hooks.stop_grace_ms"


def mistakes(settings: Settings) -> Iterator[str]:
    """Yield a line for each mistake; expects values of the right type."""
    value = settings.values
    at = settings.sources
    yield from _cluster(value, at)
    yield from conflicts(settings)
    yield from _keys(value, at)
    if (name := value["discovery.dns"]) is not None and not endpoints.is_host_name(name):
        yield (
            f"{at['discovery.dns']}: discovery.dns: must be one host name, such as node or zraft.default.svc, not"
            f" {name[:80]!r}; the port is discovery.port"
        )
    if settings.nodes is not None:
        yield from _nodes(settings.nodes, at)
        yield from endpoints_used_twice(settings.nodes, value.get("supervisor.control"), at, settings.origins)


def conflicts(settings: Settings) -> Iterator[str]:
    """Yield the `mistakes` in which timeouts or hooks do not fit each other. These matter only to a node."""
    yield from _timing(settings)
    yield from _hooks(settings)
    yield from _stop_grace(settings)
    yield from _power_off(settings)
    yield from _managed(settings)


def warnings(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the place and a text for each setting that works but is probably unintended."""
    value = settings.values
    at = settings.sources
    nodes = settings.nodes or []
    heartbeat = value[_HEARTBEAT]
    lower = value[_LOWER]
    if lower < RATIO_MIN * heartbeat:
        key = _HEARTBEAT if _HEARTBEAT in settings.origins and _LOWER not in settings.origins else _LOWER
        text = (
            f"{_LOWER}: {lower} ms is less than {RATIO_MIN} heartbeats"
            f" of {heartbeat} ms; one late heartbeat may start an election: use {RATIO_MIN * heartbeat} or more"
        )
        yield at[key], text
    yield from _hook_warnings(settings)
    if nodes and len(nodes) % 2 == 0:
        yield (
            at["nodes"],
            f"nodes: {len(nodes)} nodes survive no more failures than {len(nodes) - 1}; an odd number is better",
        )


def is_name(text: str) -> bool:
    """Return whether a node may have this name."""
    return _NODE_ID.fullmatch(text) is not None and text not in (".", "..")


def _keys(value: dict[str, Any], at: dict[str, str]) -> Iterator[str]:
    """Check the keys of a client, and bring them into base64."""
    for key, other in (("security.key", "security.cluster_keys"), ("security.cluster_keys", "security.key")):
        if value[key] is None:
            continue
        if value[other] is None:
            yield f"{at[key]}: {key}: needs {other} too; use the whole file that zraft key create has written"
        try:
            words = [value[key]] if key == "security.key" else value[key].split() or [""]
            value[key] = " ".join(map(read_key, words))
        except ValueError as error:
            yield f"{at[key]}: {key}: {error}; use the file as zraft key create has written it"


def endpoints_used_twice(
    nodes: list[dict[str, Any]], control: str | None, at: Mapping[str, str], origins: Mapping[str, str]
) -> Iterator[str]:
    """Yield a line for each endpoint that is used twice.

    `control` is the supervisor's endpoint. `at` has the place of each option, at least of ``nodes``, and `origins` the
    variable or flag of each option that has one.
    """
    taken = {control: _CONTROL} if control is not None else {}
    for number, node in enumerate(nodes):
        for name in _ENDPOINTS:
            if name not in node:
                continue
            key = f"nodes[{number}].{name}"
            endpoint = node[name]
            owner = taken.setdefault(endpoint, key)
            if owner == _CONTROL and _CONTROL in origins and "nodes" not in origins:
                yield f"{origins[_CONTROL]}: {_CONTROL}: {endpoint} is {key} already; give each its own"
            elif owner != key:
                yield f"{at.get(key, at['nodes'])}: {key}: {endpoint} is {owner} already; give each its own"


def _cluster(value: dict[str, Any], at: dict[str, str]) -> Iterator[str]:
    if not _CLUSTER_NAME.fullmatch(value["cluster.name"]):
        yield (
            f"{at['cluster.name']}: cluster.name: must be 1 to 64 of A-Z a-z 0-9 . _ -, not {value['cluster.name']!r}"
        )
    if value["cluster.id"] is not None and not _CLUSTER_ID.fullmatch(value["cluster.id"]):
        yield f"{at['cluster.id']}: cluster.id: must be 16 hexadecimal digits in quotes, not {value['cluster.id']!r}"
    elif value["cluster.id"] is not None and int(value["cluster.id"], 16) == 0:
        yield f"{at['cluster.id']}: cluster.id: all zeros mean 'any cluster' on the wire; choose another number"


def _timing(settings: Settings) -> Iterator[str]:
    value = settings.values
    at = settings.sources
    origins = settings.origins
    for low, high in (
        ("election.timeout_lower_ms", "election.timeout_upper_ms"),
        ("supervisor.backoff_lower_ms", "supervisor.backoff_upper_ms"),
    ):
        if value[low] <= value[high]:
            continue
        if high in origins and low not in origins:
            yield f"{at[high]}: {high}: {value[high]} is below {low}, {value[low]}; raise this one or lower the other"
        else:
            yield f"{at[low]}: {low}: {value[low]} is above {high}, {value[high]}; lower this one or raise the other"
    heartbeat = value[_HEARTBEAT]
    lower = value[_LOWER]
    if lower > heartbeat:
        return
    if _HEARTBEAT in origins and _LOWER not in origins:
        yield (
            f"{at[_HEARTBEAT]}: {_HEARTBEAT}: {heartbeat} must be below {_LOWER}, {lower}, or every heartbeat comes too"
            f" late; use {max(1, lower // RATIO_MIN)} or less"
        )
    else:
        yield (
            f"{at[_LOWER]}: {_LOWER}: {lower} must be above {_HEARTBEAT}, {heartbeat}, or every heartbeat comes too"
            f" late; use {RATIO_MIN * heartbeat} or more"
        )


def _hooks(settings: Settings) -> Iterator[str]:
    value = settings.values
    at = settings.sources
    leader = value["hooks.leader"]
    if isinstance(leader, HookProgram) and leader.on_success == "restart" and leader.mode not in (None, "service"):
        yield (
            f"{at['hooks.leader']}: hooks.leader: on_success: restart is for a service, and the mode is {leader.mode};"
            " use --leader-mode service, or --on-success fail"
        )
    yield_after = value[_YIELD]
    heartbeat = value[_HEARTBEAT]
    if yield_after is not None and yield_after <= 2 * heartbeat:
        yield (
            f"{at[_YIELD]}: {_YIELD}: {yield_after} must be above two heartbeats of {heartbeat} ms, or one that is late"
            f" stops the job; use {RATIO_MIN * heartbeat} or more, or null"
        )


def _stop_grace(settings: Settings) -> Iterator[str]:
    stop_grace_ms = settings.values[_STOP_GRACE]
    if stop_grace_ms is None:
        return
    origin = settings.origins.get(_STOP_GRACE)
    place = origin or f"{settings.sources[_STOP_GRACE]}: {_STOP_GRACE}"
    if origin is not None:
        removal = f"leave out {origin}"
    elif any(settings.origins.get(key, "").startswith("--") for key in (_GRACE, "hooks.leader.mode")):
        removal = "add --stop-grace none"
    else:
        removal = "remove this key"
    leader = settings.values["hooks.leader"]
    grace_ms = settings.values[_GRACE]
    if isinstance(leader, HookProgram) and leader.mode == "oneshot":
        yield (
            f"{place}: does not work in oneshot mode, since it is only for a job that keeps running, and a oneshot"
            f" hook exits after its start; {removal}. To give a daemon that the leader hook has started more time,"
            f" raise --grace ({_GRACE}). To give the follower hook more time, raise its timeout"
        )
    elif stop_grace_ms < grace_ms:
        grace = settings.origins.get(_GRACE, _GRACE)
        yield (
            f"{place}: {stop_grace_ms / 1_000:.8g} s is below the grace period of {grace_ms / 1_000:.8g} s ({grace});"
            f" raise the stop grace, lower the grace period, or {removal}"
        )


def _managed(settings: Settings) -> Iterator[str]:
    if (service := settings.values[_MANAGED]) is None:
        return
    try:
        split(service, "n1")
    except ValueError as error:
        yield f"{settings.origins.get(_MANAGED) or f'{settings.sources[_MANAGED]}: {_MANAGED}'}: {error}"
    for name, why in managed.conflicts(settings.job):
        key = f"hooks.{name}"
        place = settings.origins.get(key) or f"{settings.sources.get(key, settings.sources[_MANAGED])}: {key}"
        yield f"{place}: does not go with the managed service {service}, since {why}; remove one of them"


def _power_off(settings: Settings) -> Iterator[str]:
    if settings.values[_POWER_OFF] is None:
        return
    place = settings.origins.get(_POWER_OFF) or f"{settings.sources[_POWER_OFF]}: {_POWER_OFF}"
    follower = settings.values["hooks.follower"]
    removal = "or remove the power-off hook with --power-off-script none"
    if settings.values["hooks.leader"] is None:
        yield f"{place}: needs a job; give --leader-script, {removal}"
    elif follower is None:
        yield f"{place}: needs a follower hook that stops the service; give --follower-script, {removal}"
    elif isinstance(follower, HookProgram) and follower.on_failure == "ignore":
        yield f"{place}: needs a follower hook that is retried if it fails; remove its on_failure: ignore, {removal}"


def _hook_warnings(settings: Settings) -> Iterator[tuple[str, str]]:
    value = settings.values
    at = settings.sources
    yield_after = value[_YIELD]
    lower = value[_LOWER]
    if yield_after is not None and yield_after < lower:
        text = (
            f"{_YIELD}: {yield_after} ms is less than {_LOWER}, {lower} ms; a leader would stop its"
            f" job and step down before another node could start an election: use {lower} or more, or null"
        )
        yield at[_YIELD], text
    leader = value["hooks.leader"]
    if isinstance(leader, HookProgram) and leader.mode == "oneshot" and value["hooks.follower"] is None:
        text = (
            "hooks.leader: the effects of a oneshot program last until hooks.follower undoes"
            " them, but hooks.follower is not set; set it, or use another mode"
        )
        yield at["hooks.leader"], text


def _nodes(nodes: list[dict[str, Any]], at: dict[str, str]) -> Iterator[str]:
    if not nodes:
        yield f"{at['nodes']}: nodes: empty; list at least one node with id, {', '.join(_ENDPOINTS)}"
    first: dict[str, int] = {}
    for number, node in enumerate(nodes):
        key = f"nodes[{number}].id"
        name = node.get("id")
        if node.get("listen") and not all(str(node.get(end, "tcp:")).startswith("tcp:") for end in _ENDPOINTS):
            where = f"nodes[{number}].listen"
            yield f"{at[where]}: {where}: is for tcp endpoints, and this node has others; remove it"
        if name is None:
            continue
        if not is_name(name):
            yield f"{at[key]}: {key}: must be 1 to 64 of A-Z a-z 0-9 . _ -, not {name!r}"
        elif first.setdefault(name, number) != number:
            yield f"{at[key]}: {key}: {name} is the name of nodes[{first[name]}] already; choose another"
