"""The client runs pydantic's validators on arguments, and refuses a record that would become a dict."""

import dataclasses
from collections import defaultdict, deque
from datetime import date
from typing import Annotated, Any, NamedTuple, NewType, TypedDict

import msgspec
import pydantic
import pytest
from pydantic import AfterValidator, BeforeValidator, StringConstraints

import zraft
from tests.replicated.holders import AT, call, holding
from zraft import OrderedSet
from zraft.errors import WrongArgument
from zraft.machines.replicated import shell
from zraft.machines.replicated.interface import decode_request


def lowered(text):
    if "!" in text:
        raise ValueError("no shouting")
    return text.lower()


type Login = Annotated[str, AfterValidator(lowered)]
Name = NewType("Name", Annotated[str, AfterValidator(lowered)])


@dataclasses.dataclass(frozen=True)
class User:
    login: Login
    friend: User | None = None


@dataclasses.dataclass
class Box[Item]:
    items: list[Item]


class Packed(msgspec.Struct):
    login: Login


class Row(NamedTuple):
    login: Login


class Keyed(TypedDict):
    login: Login


class Counted(pydantic.BaseModel):
    text: Annotated[str, AfterValidator(lambda text: f"{text}+")]


@pytest.mark.parametrize(
    ("hint", "make"),
    [
        (Login, str),
        (Name, str),
        (Login | None, str),
        (list[Login], lambda text: [text]),
        (dict[Login, int], lambda text: {text: 1}),
        (OrderedSet[Login], lambda text: OrderedSet([text])),
        (User, lambda text: User("a", User(text))),
        (User | Login | None, str),
        (Packed | int, Packed),
        (Row, Row),
        (Box[Login], lambda text: Box([text])),
        (Keyed | None, lambda text: {"login": text}),
        (tuple[int, Packed], lambda text: (1, Packed(text))),
        (deque[Packed], lambda text: deque([Packed(text)], 3)),
        (defaultdict[str, list[User]], lambda text: defaultdict(list, a=[User(text)])),
        (Annotated[list[User], AfterValidator(list)], lambda text: [User(text)]),
    ],
)
def test_validator_changes_or_refuses_a_value_wherever_it_is(hint, make):
    node = holding(hint)
    given = make("ANN")
    answer = call(node, "echo", given)
    assert repr(answer) == repr(make("ann"))
    assert given == make("ANN")
    with pytest.raises(WrongArgument, match=r"no shouting - at `value`$"):
        call(node, "echo", make("ANN!"))
    assert not node.validator_warning.text


@pytest.mark.parametrize(
    ("hint", "given", "stored"),
    [
        (Annotated[str, StringConstraints(to_lower=True, strip_whitespace=True, max_length=3)], " ANN ", "ann"),
        (Annotated[list[str], BeforeValidator(str.split)], "a b", ["a", "b"]),
        (Annotated[date, BeforeValidator(lambda text: text.replace("/", "-"))], "2020/01/02", date(2020, 1, 2)),
        (User, {"login": "ANN"}, User("ann")),
    ],
)
def test_argument_is_stored_as_pydantic_leaves_it(hint, given, stored):
    assert call(holding(hint), "echo", given) == stored


@pytest.mark.parametrize(
    ("hint", "given"), [(pydantic.PastDate, date(9999, 1, 1)), (Annotated[int, AfterValidator(abs)], "5")]
)
def test_marker_is_checked_and_conversion_stays_strict(hint, given):
    with pytest.raises(WrongArgument):
        call(holding(hint), "echo", given)


@dataclasses.dataclass
class Chain:
    size: pydantic.PositiveInt
    rest: Chain | None = None


@pytest.mark.parametrize(("hint", "given"), [(Box[pydantic.PositiveInt], Box([0])), (Chain, Chain(1, Chain(0)))])
def test_limit_that_a_schema_cannot_hold_is_checked_by_the_client(hint, given):
    with pytest.raises(WrongArgument, match="greater than 0"):
        call(holding(hint), "echo", given)


def test_validators_of_a_model_run_only_once():
    assert call(holding(tuple[Counted, Login]), "echo", ({"text": "a"}, "B"))[0].text == "a+"


def test_field_as_a_default_counts():
    class Logins(zraft.Replicated):
        @zraft.query
        def same(self, login: str = pydantic.fields.FieldInfo.from_annotation(Login.__value__)) -> str:
            return login

    assert zraft.testing.machine(Logins).same("ANN") == "ann"


def test_call_from_the_shell_is_validated_too():
    node = holding(Login)
    answer = shell.answer(node.interface, shell.query_of(shell.Encode("echo", '{"value": "ANN"}')))
    assert node.interface.methods["echo"].read(node.apply(msgspec.msgpack.decode(answer)[1], AT)) == "ann"


def test_call_of_an_old_client_is_applied_as_it_was_with_a_warning():
    node = holding(Login)
    old_request = holding(str).interface.methods["echo"].encode(("ANN!",), {})
    assert not decode_request(old_request).is_validated
    assert node.interface.methods["echo"].read(node.apply(old_request, AT)) == "ANN!"
    assert "a call of echo without pydantic's validators" in node.validator_warning.text


@pytest.mark.parametrize(
    ("hint", "given"),
    [(Any, User("a")), (dict[str, Any], {"a": [Packed("a")]}), (list, [Counted(text="a")])],
)
def test_record_that_would_become_a_dict_is_refused(hint, given):
    with pytest.raises(WrongArgument, match="would become a dict; name its class in the annotation, or pass a dict"):
        call(holding(hint), "echo", given)
