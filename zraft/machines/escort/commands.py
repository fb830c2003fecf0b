"""Commands and queries of the escort, their results, and the arithmetic of the plane that it moves over.

All of them are encoded as msgpack. Every position is a `Vector`.

==============  ==============================================================
`Move`          the `Row` that it added to the history
`March`         a `Marching`
`Place`         the names of the nodes that got a place
`Step`          the `Row` that it added to the history
`AskFormation`  a `Formation`
`AskHistory`    a `Page`
==============  ==============================================================

Only the leader may propose `Place` and `Step`: they are accepted only with session 0, which no client has. An unknown
field makes a command invalid, as in the key-value store.
"""

import re
from decimal import Decimal, InvalidOperation
from itertools import islice
from math import isqrt

import msgspec

from zraft.errors import InvalidRequest
from zraft.raft.types import NodeId, Role, Term
from zraft.wire.decoding import lazy_decoder

MACHINE = "escort"
"""The name under which the escort is mounted."""
EVERY_MS = 100
"""Default pace of a march: cluster time between two steps."""
EVERY_MS_MAX = 3_600_000
PAGE_ROWS_MAX = 2_000
"""Rows of history in one `Page`."""
SCALE = 1_000
"""Positions are whole numbers of this fraction of a unit: thousandths."""
LIMIT = 1_000_000 * SCALE
"""Farthest position of the head from [0, 0], in each direction."""
STEP = 1 * SCALE
"""Longest step of a march."""
PLACE_UNITS_MAX = 50
"""Farthest place from the head, in units, in each direction."""

Vector = tuple[int, int]
"""A position or the difference of two, in thousandths of a unit."""
Number = int | float | str | Decimal
"""A coordinate as a user gives it, in units."""


class Move(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Moves the whole formation once."""

    by: Vector


class March(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Sets the goal of the head; replaces the previous march."""

    to: Vector
    every_ms: int = EVERY_MS
    """Cluster time between two steps."""


class Place(msgspec.Struct, frozen=True, array_like=True, tag=2, forbid_unknown_fields=True):
    """Assigns places to members; a member that has one already keeps it."""

    offsets: dict[NodeId, Vector]
    """The offset of each member from the head."""


class Step(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3, forbid_unknown_fields=True):
    """Takes one step of a march; refused unless it is the next one."""

    march: int
    """Number of the march."""
    number: int
    """Number of the step within the march, from 1."""


class AskFormation(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Reads the positions of all members."""


class AskHistory(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Reads rows of the history, oldest first."""

    after: int = 0
    """Only rows after this `Row.step`: the last one on the previous page."""


class Row(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One move of the formation, by a client or as a step of a march."""

    step: int
    """Number of the move: counts all moves from 1, without gaps."""
    term: Term
    leader: NodeId
    """The leader of that term, which was the head."""
    move: Vector
    leader_position: Vector
    """Position of the head after the move."""


class Marching(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The newest march."""

    number: int
    """Number of the march: counts all marches from 1."""
    goal: Vector
    every_ms: int
    due_ms: int
    """Cluster time of the next step; the first step is due at once."""
    steps: int = 0
    """Number of steps taken."""
    arrived: bool = False


class Stand(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The position of one member."""

    node: NodeId
    role: str
    """``leader``, ``follower`` or ``learner``, according to the log."""
    position: Vector | None
    """None until the member gets a place."""


class Formation(msgspec.Struct, frozen=True, array_like=True):
    """The positions of all members, and the current march."""

    stands: list[Stand]
    """All members, in the order of the membership."""
    step: int
    """Number of the newest row of the history; 0 before the first."""
    marching: Marching | None
    """The newest march, finished or not; None before the first."""


class Page(msgspec.Struct, frozen=True, array_like=True):
    """Rows of the history."""

    rows: list[Row]
    more: bool
    """Whether more rows follow; read them with `after`."""


Command = Move | March | Place | Step
Query = AskFormation | AskHistory

encode = msgspec.msgpack.Encoder().encode
decode_command = lazy_decoder(Command)
decode_query = lazy_decoder(Query)
decode_row = lazy_decoder(Row)
decode_marching = lazy_decoder(Marching)
decode_formation = lazy_decoder(Formation)
decode_page = lazy_decoder(Page)
LEADER, FOLLOWER, LEARNER = map(str, (Role.LEADER, Role.FOLLOWER, Role.LEARNER))


def pace_error(every_ms: int) -> str | None:
    """Return why the escort refuses this pace, or None if it accepts it; also used by the client."""
    if not isinstance(every_ms, int):
        return f"a step every {every_ms!r} ms; a whole number is asked for"
    if 1 <= every_ms <= EVERY_MS_MAX:
        return None
    return f"a step every {every_ms} ms; every 1 to {EVERY_MS_MAX:,} ms are possible"


_PLACES_SHOWN_MAX = 9


def describe(command: bytes) -> str:
    """Describe a command on one line, like ``step 17 of march 3``; never raises, even for invalid bytes."""
    try:
        decoded = decode_command(command)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return f"not a command of escort ({len(command)} B)"
    match decoded:
        case Move(by):
            return f"move {_words(by)}"
        case March(to, every_ms):
            return f"march to {_words(to)}, a step every {every_ms} ms"
        case Place(offsets):
            places = [f"{node} at {shown(offset)}" for node, offset in islice(offsets.items(), _PLACES_SHOWN_MAX)]
            rest = [f"{len(offsets) - len(places)} more"] if len(offsets) > len(places) else []
            text = f"place {', '.join([*places, *rest])} from the head"
            return text if text.isprintable() else text.encode("unicode_escape").decode()
    return f"step {decoded.number} of march {decoded.march}"


def _words(vector: Vector) -> str:
    x, y = units(vector)
    return f"{x} {y}"


# -- the plane ---------------------------------------------------------------------------------------------------------

_FINEST = Decimal(1) / SCALE
_PLAIN = re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)")
"""A number in ASCII digits, without the other forms that Python accepts."""


def add(one: Vector, other: Vector) -> Vector:
    """Return the sum of two vectors."""
    return one[0] + other[0], one[1] + other[1]


def subtract(one: Vector, other: Vector) -> Vector:
    """Return the vector from `other` to `one`."""
    return one[0] - other[0], one[1] - other[1]


def length(vector: Vector) -> int:
    """Return the length of a vector, rounded up."""
    square = vector[0] ** 2 + vector[1] ** 2
    return 0 if square == 0 else isqrt(square - 1) + 1


def step_along(way: Vector) -> Vector:
    """Return the next step along `way`: all of it if that is at most `STEP` long, else a part of that length.

    Each step is computed from the current position. So later steps correct the rounding of earlier ones, and the last
    step ends exactly at the goal.
    """
    whole = length(way)
    return way if whole <= STEP else (_part(way[0], whole), _part(way[1], whole))


def _part(coordinate: int, whole: int) -> int:
    """Scale one coordinate of a vector of length `whole` down to the length of one step."""
    size = abs(coordinate) * STEP // whole  # Rounds towards 0 for both signs, so that no step is too long.
    return size if coordinate > 0 else -size


def is_within(position: Vector) -> bool:
    """Return whether the head may be at `position`."""
    return abs(position[0]) <= LIMIT and abs(position[1]) <= LIMIT


def vector(x: Number, y: Number) -> Vector:
    """Return the vector for coordinates from a user; raise InvalidRequest if they are not a position on the plane."""
    return _thousandths(x), _thousandths(y)


def units(vector: Vector) -> tuple[float, float]:
    """Return a vector in units, for display; whole numbers as int, so that they read like ``[100, 0]``."""
    x, y = (coordinate // SCALE if coordinate % SCALE == 0 else coordinate / SCALE for coordinate in vector)
    return x, y


def shown(vector: Vector) -> str:
    """Return a vector as text, like ``[100, -0.5]``."""
    x, y = units(vector)
    return f"[{x}, {y}]"


def _thousandths(number: Number) -> int:
    """Convert a user's coordinate to thousandths of a unit; raise `InvalidRequest` if it is not on the plane."""
    if isinstance(number, str) and not _PLAIN.fullmatch(number):
        raise _no_number(number)
    if isinstance(number, int) and abs(number) > LIMIT:
        raise InvalidRequest(
            f"a number of {number.bit_length()} bits is off the plane;"
            f" coordinates reach to {LIMIT // SCALE:,} either way"
        )
    try:
        value = Decimal(str(number))
    except InvalidOperation as error:
        raise _no_number(number) from error
    if not value.is_finite() or value.copy_abs() > LIMIT // SCALE:
        raise InvalidRequest(f"{number} is off the plane; coordinates reach to {LIMIT // SCALE:,} either way")
    rounded = value.quantize(_FINEST)
    # A float is usually the result of a calculation, so it is rounded. Any other number is meant exactly.
    if rounded != value and not isinstance(number, float):
        raise InvalidRequest(f"{number} has more than three decimals; use at most three, such as {rounded}")
    return int(rounded * SCALE)


def _no_number(number: Number) -> InvalidRequest:
    return InvalidRequest(f"{number!r} is not a number; coordinates are numbers like 100 or -0.5")
