"""The limits of pydantic on arguments are checked once they are enabled, and a replay refuses the same calls."""

import dataclasses
import re
from collections import deque
from collections.abc import Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest
from pydantic import Field, NegativeInt, PositiveInt

import zraft
from tests.replicated.changing import Changing
from tests.replicated.holders import call, holding
from zraft.client.proxy import _MethodCall
from zraft.errors import InvalidRequest, OutcomeUnknown, WrongArgument
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.interface import WRONG_CALL
from zraft.machines.schemas import CHECKS, LIMITS_OF, missing_from
from zraft.machines.user.versions import common
from zraft.wire.requests import Answer


@dataclasses.dataclass
class Item:
    amount: PositiveInt


@dataclasses.dataclass
class Refund:
    amount: int


class Pair(NamedTuple):
    left: PositiveInt


@pytest.mark.parametrize(
    ("hint", "good", "bad"),
    [
        (PositiveInt, 1, 0),
        (PositiveInt | None, None, -1),
        (PositiveInt | NegativeInt, -1, 0),
        (PositiveInt | Literal["all"], "all", 0),
        (Annotated[int | None, Field(le=3)], None, 4),
        (Annotated[PositiveInt, Field(multiple_of=5)], 5, -5),
        (pydantic.conint(ge=1, le=3), 3, 4),
        (pydantic.FiniteFloat, 1, float("inf")),
        (pydantic.condecimal(ge=Decimal("0.01"), decimal_places=2), Decimal("0.01"), Decimal("0.011")),
        (pydantic.constr(pattern="^[a-z]+$"), "a", "a\n"),
        (Annotated[str, Field(pattern=re.compile("^a", re.IGNORECASE))], "A", "b"),
        (Annotated[pydantic.SecretStr, Field(min_length=3)], pydantic.SecretStr("abc"), pydantic.SecretStr("a")),
        (Annotated[date, Field(gt=date(2020, 1, 1))], date(2020, 1, 2), date(2020, 1, 1)),
        (pydantic.AwareDatetime, datetime(2020, 1, 1, tzinfo=UTC), datetime.fromisoformat("2020-01-01")),
        (pydantic.UUID4, uuid4(), UUID(int=1)),
        (pydantic.conlist(int, min_length=1), [1], []),
        (Annotated[deque[int], Field(max_length=1)], deque([1]), deque([1, 2])),
        (Sequence[PositiveInt], [1], [1, 0]),
        (list[list[PositiveInt]], [[1]], [[1], [0]]),
        (tuple[int, PositiveInt], (0, 1), (1, 0)),
        (dict[PositiveInt, int], {1: 0}, {0: 1}),
        (dict[int, PositiveInt], {0: 1}, {1: 0}),
        (Pair, Pair(1), Pair(0)),
        (Item | Refund, Refund(-1), Item(-1)),
    ],
)
def test_limit_is_checked(hint, good, bad):
    node = holding(hint)
    assert call(node, "echo", good) == good and not node.interface.methods["echo"].validators
    with pytest.raises(WrongArgument, match="wrong call of echo: .* - at `value"):
        call(node, "echo", bad)


def till(hint):
    class Till(zraft.Replicated):
        paid: list[int] = []

        @zraft.command
        def pay(self, amount: hint) -> None:
            self.paid.append(amount)

        @zraft.query
        def last(self, count: PositiveInt = 9) -> list[int]:
            return self.paid[-count:]

    return Till


@pytest.mark.parametrize(("reason", "kind"), [(f"{WRONG_CALL} echo: too low", WrongArgument), ("busy", InvalidRequest)])
def test_refusal_of_a_node_has_the_class_that_a_test_sees(reason, kind):
    sent = _MethodCall("own", b"", bytes, None)
    sent.settle(bytes([Answer.INVALID]) + reason.encode(), OutcomeUnknown, "n1")
    assert type(sent.exception(0)) is kind


def test_limit_of_a_query_is_checked_in_a_test_too():
    with pytest.raises(WrongArgument, match="greater than 0 - at `count`"):
        zraft.testing.machine(till(int)).last(0)


def test_last_release_refuses_only_data_with_limits(monkeypatch):
    """It would apply the calls that the limits have refused."""
    plain, limited = (Adapter(till(hint)).schema for hint in (int, PositiveInt))
    assert not missing_from(limited, common([limited], None, set()))
    monkeypatch.setattr("zraft.machines.schemas.CHECKS", "unknown to that release")
    assert [missing_from(each, common([each], None, set())) for each in (plain, limited)] == [[], [CHECKS]]


class Upgrading(Changing):
    """A cluster whose nodes in `old` offer no limits, as zraft 0.21."""

    old = frozenset({"n1", "n2", "n3"})

    def machine_for(self, id, kind):
        node = Adapter(kind)
        extras = tuple(each for each in node.schema.extras if not (id in self.old and each.startswith(LIMITS_OF)))
        node.schema = msgspec.structs.replace(node.schema, extras=extras)
        return node


@pytest.mark.medium
def test_limit_begins_when_all_members_can_check_it():
    cluster = Upgrading(*[kind := till(PositiveInt)] * 3)
    for number, id in enumerate(cluster.ids):
        cluster.do(kind, "pay", -number)
        assert not cluster.warnings() and CHECKS not in cluster.led().machines.own.enabled["own"].extras
        cluster.old -= {id}
        cluster.change(kind, id)
    with pytest.raises(InvalidRequest, match="greater than 0"):
        cluster.do(kind, "pay", -50)
    assert CHECKS in cluster.led().machines.own.enabled["own"].extras
    cluster.change(kind, *cluster.ids)
    assert cluster.do(kind, "last") == [0, -1, -2]
    cluster.agree()


@pytest.mark.medium
def test_replay_keeps_the_limits_of_its_time():
    cluster = Changing(*[till(int)] * 3)
    for hint, good, bad in [
        (int, -1, None),
        (PositiveInt, 1, -2),
        (NegativeInt, -3, 2),
        (PositiveInt, 3, -4),
        (int, -5, None),
    ]:
        cluster.change(kind := till(hint), *cluster.ids)
        cluster.do(kind, "pay", good)
        if bad is not None:
            with pytest.raises(InvalidRequest, match="Input should be"):
                cluster.do(kind, "pay", bad)
    cluster.change(kind, *cluster.ids)
    assert cluster.do(kind, "last") == [-1, 1, -3, 3, -5]
    cluster.agree()
