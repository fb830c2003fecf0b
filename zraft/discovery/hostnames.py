"""Shows replicas by host name. Their ids are random, while `docker pause` and `kubectl delete pod` take a host name."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping

from zraft.raft.types import NodeId
from zraft.wire.requests import Status

Hosts = Mapping[NodeId, str]
_RANDOM_ID = re.compile("[0-9a-f]{8}")
_COMMAND = r"\bzraft [a-z][^;:]*"
"""A zraft command within a message. It must keep its node ids, so that the user can copy it."""


def hosts_of(statuses: Iterable[Status | None]) -> dict[NodeId, str]:
    """Return the host name of each replica, even an unreachable one; empty without DNS discovery.

    What a replica reports of itself takes precedence over what others report of it.
    """
    known = [each for each in statuses if each is not None and each.hosts]
    reported_by_others = {node: host for each in known for node, host in each.hosts.items()}
    return reported_by_others | {each.node: each.host for each in known}


def telling(hosts: Hosts) -> dict[NodeId, str]:
    """Return the entries whose host name identifies a single node."""
    counts = Counter(hosts.values())
    return {node: host for node, host in hosts.items() if counts[host] == 1}


def with_hosts(text: str, hosts: Hosts) -> str:
    """Return a text with ``HOST (ID)`` in place of each random id. A command of zraft and a path keep the id."""
    if not (named := {node: host for node, host in telling(hosts).items() if _RANDOM_ID.fullmatch(node)}):
        return text
    ids = "|".join(map(re.escape, named))
    # A command is matched first, and stays as it is. Group 1 is an id that is not part of a word or a path, and not in
    # parentheses already.
    return re.sub(
        rf"{_COMMAND}|(?<![\w/(])({ids})(?![\w@/])",
        lambda found: f"{named[found[1]]} ({found[1]})" if found[1] else found[0],
        text,
    )
