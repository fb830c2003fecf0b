"""A member at a new address: two entries hand its vote from one process to another.

A host can be cloned. Then two processes have the same id and the same `disk_id`, and the data of either may be the
older one. If some voters counted the one and some the other, two majorities could share no process. So the proofs must
take them for two servers, OLD and NEW, and a move for a change of the membership:

1. `begun`: the member counts at *no* address. The size of a majority stays.
2. `finished`, appended once the first entry is committed: the member counts at its new address alone.

**Why OLD can decide nothing afterwards.** The first entry is committed without the member. So of n voters, a majority
of the *others* has it, which is at least n - majority + 1. OLD and the voters without the entry are then fewer than a
majority. Each majority has a voter with the entry. That voter ignores OLD, and refuses every candidate that lacks the
entry (paper §5.4.1).

**Why NEW may have forgotten promises.** It counts only where the first entry is known to be committed. Whatever was
committed through OLD comes before that entry, so the majority of the others has it too. And a vote that OLD has given
went to a candidate without the entry, which can no longer win.

**Why nodes may disagree meanwhile.** A majority under the first entry is also one under the membership before it, and
under that after it. Only those two can have majorities that share no process, and the committed entry between them
keeps them apart, like a joint membership (paper §6). A move is a change like others: it begins only when none is open,
so never in a joint membership.

**Before any move** a node sends to one address for each member, whatever it hears from others. A clone at another
address gets no answer, so it wins no pre-vote. There is one exception: a node answers a stranger where that says it is
(thesis §4.1). So a node that is not where its log has it says so in its requests for votes, and nodes that do not know
it ignore those.

`ordered` is one entry in place of two. It is the operator's word that OLD is gone, for the case that the others
are no majority.

`zraft.replica.membership.moves` decides when a move begins, and drops the messages of processes that do not count.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from zraft.raft.types import Endpoints, Membership, Move, NodeId

FORMER_MAX = 8
"""How many former addresses of a member are recorded; the oldest are forgotten first."""


def begun(current: Membership, node: NodeId, to: Endpoints, old: Iterable[Endpoints]) -> Membership:
    """Return the membership in which `node` counts nowhere. `old` ends with its present address."""
    before = move_of(current, node)
    left = list(old)
    known = dict.fromkeys((*(before.former if before else ()), *left))
    move = Move(tuple(each for each in known if each != to)[-FORMER_MAX:], to)
    endpoints = current.endpoints | ({node: left[-1]} if left else {})
    return replace(current, endpoints=endpoints, moves={**(current.moves or {}), node: move})


def finished(current: Membership) -> Membership:
    """Return the membership in which each moving member counts at its new address."""
    moves = current.moves or {}
    arrived = {node: move.to for node, move in moves.items() if move.to is not None}
    done = {node: replace(move, to=None) for node, move in moves.items()}
    return replace(current, endpoints=current.endpoints | arrived, moves=done)


def ordered(current: Membership, node: NodeId, to: Endpoints, old: Iterable[Endpoints]) -> Membership:
    """Return the membership in which `node` counts at its new address at once."""
    return finished(begun(current, node, to, old))


def move_of(current: Membership, node: NodeId) -> Move | None:
    """Return the newest move of a member; None if it has never moved."""
    return current.moves.get(node) if current.moves else None


def moving(current: Membership) -> list[NodeId]:
    """Return the members that count at no address."""
    return [node for node, move in current.moves.items() if move.to is not None] if current.moves else []


def others_can_decide(current: Membership, node: NodeId) -> bool:
    """Return whether the voters beside `node` are a majority, if all of them run."""
    return all(node not in half or len(half) - 1 > len(half) // 2 for half in (current.voters, current.outgoing))
