"""The faults that page and monitor offer for a node, and the writes that show their effect."""

import itertools
from collections.abc import Sequence
from typing import Literal, NamedTuple

from zraft.monitor.node_row import NodeRow
from zraft.raft.types import NodeId

Verb = Literal["kill", "stop", "start", "pause", "resume", "isolate", "reconnect"]
WRITE_EVERY_S = 0.3
TTL_S = 60
_numbers = itertools.count(1)


class Offer(NamedTuple):
    """A fault, or its end."""

    verb: Verb
    label: str
    key: str
    """Its key in the monitor; a fault and its end share one."""


def offers(node: NodeRow, groups: Sequence[Sequence[NodeId]], count: int) -> list[Offer]:
    """Return what can be done to one of `count` nodes now. `groups` are the sides of a network partition."""
    if node.state in ("stopped", "FAILED", "DOWN"):
        return [Offer("start", "start", "S")]
    if node.state == "paused":
        return [Offer("kill", "kill", "K"), Offer("resume", "resume", "P")]
    has_cut_links = node.status is not None and bool(node.status.cut_off_from)
    is_cut = [node.name] in groups or node.name not in max(groups, key=len) if groups else has_cut_links
    link = Offer("reconnect", "reconnect", "C") if is_cut else Offer("isolate", "isolate", "C")
    return [Offer("kill", "kill", "K"), Offer("stop", "stop", "S"), Offer("pause", "pause", "P"), link][
        : 3 + (count > 1)
    ]


def next_write() -> tuple[str, str]:
    """Return the key and the value of the next put of "Keep writing". Each key differs, so the entries do."""
    number = next(_numbers)
    return f"demo/write-{number}", str(number)
