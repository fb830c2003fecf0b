"""The fault injections that the live page and the monitor offer for a node, and demo writes that show their effect."""

import itertools
from collections.abc import Sequence
from typing import Literal, NamedTuple

from zraft.monitor.node_row import NodeRow
from zraft.raft.types import NodeId

Verb = Literal["kill", "stop", "start", "pause", "resume", "isolate", "reconnect"]
WRITE_EVERY_S = 0.3
"""The interval of the demo writes, which a view sends while its "Write demo keys" is on."""
TTL_S = 60
"""How long the key of a demo write lives."""
_numbers = itertools.count(1)


class Offer(NamedTuple):
    """An action that a view offers: it injects a fault, or ends one."""

    verb: Verb
    label: str
    key: str
    """Its key on the monitor's keyboard; a fault and its end share one."""


def is_target(node: NodeRow, targets: Sequence[NodeId]) -> bool:
    """Return whether faults apply to a node. `targets` lacks the nodes that were added after the view began."""
    return bool(targets) and (node.name in targets or node.is_local)


def offers(node: NodeRow, groups: Sequence[Sequence[NodeId]], count: int) -> list[Offer]:
    """Return what can be done to one of `count` nodes now. `groups` are the sides of a network partition."""
    if node.state in ("stopped", "FAILED", "DOWN", "starting"):
        return [Offer("start", "start", "S")]
    if node.state == "paused":
        return [Offer("kill", "kill", "K"), Offer("resume", "resume", "P")]
    has_cut_links = node.status is not None and bool(node.status.cut_off_from)
    if groups:
        is_cut = [node.name] in groups or node.name not in max(groups, key=len)  # It is alone, or on a smaller side.
    else:
        is_cut = has_cut_links
    link = Offer("reconnect", "reconnect", "C") if is_cut else Offer("isolate", "isolate", "C")
    process_faults = [Offer("kill", "kill", "K"), Offer("stop", "stop", "S"), Offer("pause", "pause", "P")]
    return [*process_faults, link] if count > 1 else process_faults


def next_write() -> tuple[str, str]:
    """Return the key and the value of the next put of "Write demo keys". Each key differs, so the entries do."""
    number = next(_numbers)
    return f"demo/write-{number}", str(number)
