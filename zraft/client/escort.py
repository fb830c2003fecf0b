"""The client of the escort, a demo state machine that moves the nodes as a formation on a plane.

Positions are returned in the units in which moves are given. A coordinate that is a whole number is an int.

`@operation` sends the `Call` that a method returns, and waits. So the user gets an ``X`` where the annotation says
``Call[X]``. The state machine stores coordinates as whole numbers: `vector` converts to them, and `units` back.
"""

from collections.abc import Callable

import msgspec

from zraft.client.calls.call import Call, NextQuery
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import operation, submitting
from zraft.errors import InvalidRequest
from zraft.machines.escort import commands
from zraft.machines.escort.commands import EVERY_MS, Marching, Number, Row, units, vector
from zraft.raft.types import NodeId, Term
from zraft.wire.requests import From

Point = tuple[float, float]
"""A position, or the difference of two positions, in units."""
_MACHINE = commands.MACHINE
_encode = commands.encode


class Position(msgspec.Struct, frozen=True):
    """The position of a node. The field names are the keys of ``zraft escort positions --json``."""

    node: NodeId
    role: str
    """``leader``, ``follower`` or ``learner``, according to the log."""
    position: Point | None
    """The node's coordinates; None for a node that has joined, but has no position yet."""


class Step(msgspec.Struct, frozen=True):
    """One move of the formation. The field names are the keys of ``zraft escort history --json``."""

    step: int
    """The number of the move, counted from 1 without gaps."""
    term: Term
    leader: NodeId
    """The node that was leader in the term of the move."""
    move: Point
    leader_position: Point
    """The leader's position after the move."""


class March(msgspec.Struct, frozen=True):
    """A step-by-step movement of the formation towards a goal, and its progress."""

    number: int
    """The number of the march, counted from 1."""
    goal: Point
    every_ms: int
    """Cluster time between two steps, in milliseconds."""
    steps: int
    """Steps taken so far."""
    arrived: bool


class Formation(msgspec.Struct, frozen=True):
    """The positions of all nodes and the newest march, at a single point in time."""

    positions: list[Position]
    """All members, in the order of the membership."""
    step: int
    """The number of the newest move; 0 before the first."""
    march: March | None
    """The newest march, even if it has arrived; None before the first."""


StepList = list[Step]


class EscortClient:
    """The client of the escort, which moves the nodes as a formation on a plane; use it as `Client.escort`.

    Coordinates are numbers or text, from minus one million to one million, with at most three decimals. A float is
    rounded to three decimals. Each method has a variant that starts with ``submit_`` and returns a future at once.

    Every method raises these errors of `zraft.errors`:

    * `InvalidRequest` for arguments that are never valid.
    * `Unavailable` if nothing happened.
    * `OutcomeUnknown` and `SessionExpired`, only for `move` and `march`.

    The futures hold the same errors. Only an `InvalidRequest` that is detected before anything is sent is raised at
    once.
    """

    def __init__(self, client: Caller) -> None:
        self._caller = client

    @operation
    def move(self, x: Number, y: Number) -> Call[Step]:
        """Move the formation by [x, y], exactly once; return the new step of the history."""
        return Call(_MACHINE, _encode(commands.Move(vector(x, y))), _read_step)

    submit_move = submitting(move)

    @operation
    def march(self, x: Number, y: Number, *, every_ms: int = EVERY_MS) -> Call[March]:
        """Start a march to [x, y], in place of any other march, and return at once.

        The leader of the cluster takes the steps, each at most one unit long. The march goes on if this client is
        closed. `formation` returns its progress.

        Parameters
        ----------
        x, y
            The goal of the head of the formation.
        every_ms
            Cluster time between two steps, 1 to 3,600,000 ms.
        """
        if (refusal := commands.pace_error(every_ms)) is not None:
            raise InvalidRequest(refusal)
        return Call(_MACHINE, _encode(commands.March(vector(x, y), every_ms)), _read_march)

    submit_march = submitting(march)

    @operation
    def positions(self) -> Call[list[Position]]:
        """Return the position of each member; linearizable."""
        query = _encode(commands.AskFormation())
        return Call(_MACHINE, query, lambda result: _read_formation(result).positions, From.LEADER)

    submit_positions = submitting(positions)

    @operation
    def formation(self) -> Call[Formation]:
        """Return the position of each member and the newest march; linearizable."""
        return Call(_MACHINE, _encode(commands.AskFormation()), _read_formation, From.LEADER)

    submit_formation = submitting(formation)

    @operation
    def history(self) -> Call[StepList]:
        """Return the newest 10,000 moves, oldest first; linearizable."""
        return Call(_MACHINE, _encode(commands.AskHistory()), _pages(), From.LEADER)

    submit_history = submitting(history)


def _read_step(result: bytes) -> Step:
    return _step(commands.decode_row(result))


def _step(row: Row) -> Step:
    return Step(row.step, row.term, row.leader, units(row.move), units(row.leader_position))


def _read_march(result: bytes) -> March:
    return _march(commands.decode_marching(result))


def _march(marching: Marching) -> March:
    return March(marching.number, units(marching.goal), marching.every_ms, marching.steps, marching.arrived)


def _read_formation(result: bytes) -> Formation:
    found = commands.decode_formation(result)
    positions = [
        Position(stand.node, stand.role, None if stand.position is None else units(stand.position))
        for stand in found.stands
    ]
    march = None if found.marching is None else _march(found.marching)
    return Formation(positions, found.step, march)


def _pages() -> Callable[[bytes], StepList | NextQuery]:
    """Return a function that collects the pages of the history."""
    steps: StepList = []

    def read(result: bytes) -> StepList | NextQuery:
        page = commands.decode_page(result)
        if steps and page.rows and page.rows[0].step != steps[-1].step + 1:
            steps.clear()  # Steps between the two pages have left the history in the meantime.
        steps.extend(map(_step, page.rows))
        if not page.more:
            return steps
        return NextQuery(_encode(commands.AskHistory(steps[-1].step)))

    return read
