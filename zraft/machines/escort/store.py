"""The state machine ``escort``; the docstring of the package has its rules.

The escort is a formation of nodes that moves over a plane. The leader is its *head*. Every other member has a *place*,
which is an offset from the head. In a *march*, the leader moves the formation to a goal, one step at a time.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from random import Random

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.escort import commands
from zraft.machines.escort.commands import (
    SCALE,
    AskFormation,
    AskHistory,
    Formation,
    March,
    Marching,
    Move,
    Page,
    Place,
    Row,
    Stand,
    Step,
    Vector,
)
from zraft.machines.machine import Applied, ScheduledCommand
from zraft.raft.types import Ballot, Membership, NodeId
from zraft.wire.decoding import lazy_decoder

HISTORY_ROWS_MAX = 10_000
_ROWS_PER_CHUNK = 2_000
_HEAD_PLACE: Vector = (0, 0)
_encode = commands.encode


class _State(msgspec.Struct, array_like=True):
    """All of the state except the history."""

    members: tuple[NodeId, ...] = ()
    """All members, in the order of the membership."""
    learners: tuple[NodeId, ...] = ()
    """The members without a vote."""
    head: NodeId | None = None
    """The leader elected last; None before the first election."""
    position: Vector = (0, 0)
    """Position of the head."""
    offsets: dict[NodeId, Vector] = {}
    """The places of the other members, as offsets from the head; all different."""
    step: int = 0
    """Number of the newest row of the history."""
    marches: int = 0
    """Number of marches so far."""
    marching: Marching | None = None
    """The newest march."""


_decode_state = lazy_decoder(_State)
_decode_rows = lazy_decoder(list[Row])


class Escort:
    """The escort; also an `Observer` and `Proactive`.

    `history_rows_max` must be the same on every node.
    """

    def __init__(self, *, history_rows_max: int = HISTORY_ROWS_MAX) -> None:
        self._state = _State()
        self._rows: deque[Row] = deque(maxlen=history_rows_max)
        """The history, oldest first."""

    # -- elections and membership --------------------------------------------------------------------------------------

    def leader_elected(self, ballot: Ballot, at: Applied) -> None:
        """Make the new leader the head, and give its place to the previous one."""
        state = self._state
        old = state.head
        state.head = ballot.leader
        if old == ballot.leader:
            return
        freed = state.offsets.pop(ballot.leader, None)
        if old is not None and old in state.members and freed is not None:
            state.offsets[old] = freed

    def membership_changed(self, membership: Membership, at: Applied) -> None:
        """Take over the members, and remove the places of nodes that have left."""
        state = self._state
        state.members = membership.members
        state.learners = membership.learners
        state.offsets = {node: place for node, place in state.offsets.items() if node in state.members}

    # -- scheduled commands --------------------------------------------------------------------------------------------

    def errand(self, random: Random) -> ScheduledCommand | None:
        """Return the command that places members without a place, else the next step of the march."""
        missing = self._without_place()
        if missing:
            return ScheduledCommand(0, _encode(Place(self._choose_places(missing, random))))
        march = self._state.marching
        if march is None or march.arrived:
            return None
        return ScheduledCommand(march.due_ms, _encode(Step(march.number, march.steps + 1)))

    def _without_place(self) -> list[NodeId]:
        state = self._state
        if state.head is None:
            return []
        return [node for node in state.members if node != state.head and node not in state.offsets]

    def _choose_places(self, nodes: list[NodeId], random: Random) -> dict[NodeId, Vector]:
        taken = {_HEAD_PLACE, *self._state.offsets.values()}
        chosen: dict[NodeId, Vector] = {}
        for node in nodes:
            place = _HEAD_PLACE
            while place in taken:
                place = (_random_coordinate(random), _random_coordinate(random))
            taken.add(place)
            chosen[node] = place
        return chosen

    # -- commands ------------------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out a `commands.Command`."""
        try:
            decoded = commands.decode_command(command)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a command of escort") from error
        match decoded:
            case Move(by):
                return _encode(self._move(by, at))
            case March(to, every_ms):
                return _encode(self._march(to, every_ms, at))
        if at.session:
            raise InvalidRequest("places and the steps of a march are the leader's to propose; ask for a march")
        return _encode(self._place(decoded) if isinstance(decoded, Place) else self._step(decoded, at))

    def _move(self, by: Vector, at: Applied) -> Row:
        state = self._state
        head = self._head()
        position = commands.add(state.position, by)
        if not commands.is_within(position):
            limit = commands.LIMIT // SCALE
            raise InvalidRequest(f"the head would leave the plane, which reaches to {limit:,} either way")
        state.position = position
        state.step += 1
        row = Row(state.step, at.term, head, by, position)
        self._rows.append(row)
        march = state.marching
        if march is not None and position == march.goal:
            state.marching = msgspec.structs.replace(march, arrived=True)
        return row

    def _head(self) -> NodeId:
        """Return the node at the head; raise `InvalidRequest` before the first election."""
        if self._state.head is None:
            raise InvalidRequest("there is no head to move: nobody was ever elected")
        return self._state.head

    def _march(self, to: Vector, every_ms: int, at: Applied) -> Marching:
        if not commands.is_within(to):
            limit = commands.LIMIT // SCALE
            raise InvalidRequest(f"the goal is off the plane, which reaches to {limit:,} either way")
        refusal = commands.pace_error(every_ms)
        if refusal is not None:
            raise InvalidRequest(refusal)
        self._head()  # Raises if there is none.
        state = self._state
        state.marches += 1
        arrived = state.position == to
        state.marching = Marching(state.marches, to, every_ms, at.time_ms, arrived=arrived)
        return state.marching

    def _step(self, step: Step, at: Applied) -> Row:
        march = self._state.marching
        if march is None or march.arrived or (step.march, step.number) != (march.number, march.steps + 1):
            raise InvalidRequest(f"step {step.number} of march {step.march} is not the next")
        taken = msgspec.structs.replace(march, steps=step.number, due_ms=at.time_ms + march.every_ms)
        self._state.marching = taken
        return self._move(commands.step_along(commands.subtract(march.goal, self._state.position)), at)

    def _place(self, places: Place) -> list[NodeId]:
        """Give each member its proposed place, unless it has one or the place is taken; return those that got one."""
        state = self._state
        placed = []
        for node, place in places.offsets.items():
            if node in self._without_place() and place not in {_HEAD_PLACE, *state.offsets.values()}:
                state.offsets[node] = place
                placed.append(node)
        return placed

    # -- queries -------------------------------------------------------------------------------------------------------

    def query(self, query: bytes) -> bytes:
        """Answer a `commands.Query`."""
        try:
            decoded = commands.decode_query(query)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a query of escort") from error
        if isinstance(decoded, AskFormation):
            state = self._state
            return _encode(Formation([self._stand(node) for node in state.members], state.step, state.marching))
        assert isinstance(decoded, AskHistory), "a query that the decoder knows and the escort does not"
        return _encode(self._page(decoded.after))

    def _stand(self, node: NodeId) -> Stand:
        state = self._state
        if node == state.head:
            return Stand(node, commands.LEADER, state.position)
        role = commands.LEARNER if node in state.learners else commands.FOLLOWER
        offset = state.offsets.get(node)
        return Stand(node, role, None if offset is None else commands.add(state.position, offset))

    def _page(self, after: int) -> Page:
        forgotten = self._state.step - len(self._rows)
        first = max(0, after - forgotten)  # The position in `_rows`, which lacks the oldest steps.
        rows = list(islice(self._rows, min(first, len(self._rows)), first + commands.PAGE_ROWS_MAX))
        return Page(rows, first + len(rows) < len(self._rows))

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call: a chunk with everything but the history, then chunks of rows."""
        return _chunks(_encode(self._state), list(self._rows))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot."""
        remaining = iter(chunks)
        head = next(remaining, None)
        state = _State() if head is None else _decode_state(head)
        rows = [row for chunk in remaining for row in _decode_rows(chunk)]
        self._state = state
        self._rows = deque(rows, maxlen=self._rows.maxlen)


def _chunks(head: bytes, rows: list[Row]) -> Iterator[bytes]:
    yield head
    for at in range(0, len(rows), _ROWS_PER_CHUNK):
        yield _encode(rows[at : at + _ROWS_PER_CHUNK])


def _random_coordinate(random: Random) -> int:
    return random.randint(-commands.PLACE_UNITS_MAX, commands.PLACE_UNITS_MAX) * SCALE
