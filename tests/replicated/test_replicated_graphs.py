"""Shared objects cost by their number, and not by the paths to them."""

import dataclasses
import functools
from collections import defaultdict, deque
from datetime import UTC, time
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec
import pydantic
import pytest

from tests.replicated.holders import AT, as_released, call, holding, restarted
from zraft.errors import InvalidRequest, MachineFailed, WrongArgument
from zraft.machines.digest import digest_of
from zraft.machines.failures import describe_error
from zraft.machines.replicated import shell
from zraft.machines.replicated.interface import decode_request
from zraft.raft.types import Schema


@dataclasses.dataclass(repr=False)
class Commit:
    number: int
    parents: list[Commit]


class Pair(NamedTuple):
    number: int
    parents: tuple[Pair, ...]


def history(count=80, kind=Commit):
    made = []
    for number in range(count):
        made.append(kind(number, made[-2:] if kind is Commit else tuple(made[-2:])))
    return made


def is_whole(head, count):
    """Return whether each commit has its two parents, and the newest is reached on both paths as one object."""
    is_shared = head.parents[0] is head.parents[1].parents[1]
    while head.parents and [each.number for each in head.parents] == [*range(count - 1)[-2:]]:
        head, count = head.parents[-1], count - 1
    return is_shared and count == 1


@pytest.mark.medium
@pytest.mark.parametrize(("kind", "count"), [(Commit, 80), (Commit, 2_000), (Pair, 80)])
def test_history_is_kept_as_state_argument_and_result(kind, count):
    node = holding(kind, *history(count, kind)[::-1])
    before, digest = node.state, digest_of(node.snapshot())
    assert sum(map(len, node.snapshot())) < 50 * count + 5_000
    heads = [restarted(node), call(node, "first"), call(node, "look"), call(node, "echo", before.held[0])]
    found = [is_whole(each, count) for each in heads], heads[0].parents[1] is node.state.held[1]
    assert found == ([True] * 4, True) and digest_of(node.snapshot()) == digest
    assert not node.difference_from(before)


def test_digest_and_handover_notice_a_change_at_the_root_of_the_history():
    node, other = holding(Commit, history()[-1]), holding(Commit, (changed := history())[-1])
    changed[0].number = -1
    assert digest_of(node.snapshot()) != digest_of(other.snapshot())
    assert node.difference_from(type(node.state)(other.state.held)).endswith("parents.number")


@pytest.mark.medium
def test_tuples_stay_shared_through_a_restart_after_each_step():
    node = holding(Any, ())
    for _ in range(40):
        node.state.held[0] = (restarted(node),) * 2
        assert sum(map(len, node.snapshot())) < 200_000


@pytest.mark.medium
@pytest.mark.parametrize(
    "make", [lambda: dict.fromkeys(range(400)), lambda: "x".join(["y"] * 8_000), lambda: bytearray(16_000)]
)
def test_digest_and_answer_do_not_depend_on_sharing(make):
    nodes = [holding(Any, each) for each in ([make()] * 300, [make() for _ in range(300)])]
    request = nodes[0].interface.methods["first"].encode((), {})
    assert len({digest_of(each.snapshot()) for each in nodes}) == 1 == len({each.apply(request, AT) for each in nodes})
    assert sum(map(len, nodes[0].snapshot())) < 20_000 > len(nodes[0].apply(request, AT))
    assert len(nodes[0].interface.methods["echo"].encode(([make()] * 300,), {})) < 20_000
    result = call(nodes[1], "first")
    assert result == [make()] * 300 and result[0] is not result[1]


def test_result_keeps_apart_what_only_compares_equal():
    rows = [[each] * 500 for each in (0, 0.0, -0.0, False)] * 100
    assert repr(call(holding(Any, rows), "first")) == repr(rows)


def test_old_rules_refuse_what_would_expand():
    node, words = as_released(holding(Commit, history()[-1])), "has more than .* values .*upgrade all nodes"
    with pytest.raises(MachineFailed, match=f"the result of first {words}"):
        call(node, "first")
    with pytest.raises(InvalidRequest, match="the codec of zraft 0.12"):
        call(node, "echo", history()[-1])
    for _ in range(2):
        with pytest.raises(TypeError, match=f"Holder {words}"):
            node.snapshot()
        node.follow(Schema(1, node.schema.names))


def test_old_client_the_shell_and_the_log_expand_nothing():
    node = holding(Commit, history()[-1])
    first, echo = (node.interface.methods[name] for name in ("first", "echo"))
    old = msgspec.msgpack.encode(msgspec.structs.replace(decode_request(first.encode((), {})), further_uses=None))
    assert b"upgrade all nodes and programs" in node.apply(old, AT)
    asked = shell.query_of(shell.Decode("first", node.apply(first.encode((), {}), AT)))
    assert b"call the method from Python" in shell.answer(node.interface, asked)
    assert node.describe(echo.encode((history()[-1],), {})) == "echo(value=Commit(...))"


@pytest.mark.parametrize("wrap", [lambda each: [each], lambda each: (each,), lambda each: {"a": each}])
def test_arguments_have_one_limit_of_depth_and_stored_data_has_none(wrap):
    deepest = functools.reduce(lambda each, _: wrap(each), range(1_000), None)
    node = holding(Any, wrap(deepest))
    assert not node.difference_from(type(node.state)([wrap(call(node, "echo", deepest))]))
    with pytest.raises(WrongArgument, match="value is nested more than 1,000 deep"):
        call(node, "echo", restarted(node))


def test_cycle_in_a_graph_is_refused():
    commits = history()
    commits[0].parents.append(commits[-1])
    with pytest.raises(WrongArgument, match="contains itself"):
        call(holding(Commit), "echo", commits[-1])
    with pytest.raises(TypeError, match="Holder.held.* contains itself"):
        holding(Any, [[0] * 1_000] * 1_000, [[[commits[-1]]]]).snapshot()


def test_digests_of_different_values_differ():
    values = [
        deque(),
        deque(maxlen=1),
        [],
        (),
        {},
        defaultdict(int),
        defaultdict(list),
        [[]],
        [1],
        [1.0],
        [True],
        ["1"],
    ]
    values += [1 << 70, 1 << 71, Decimal("1.0"), Decimal(1), time(1), time(1, fold=1), time(1, tzinfo=UTC)]
    values += ["a" * 2_000, b"a" * 2_000]
    assert len({digest_of(holding(Any, each).snapshot()) for each in values}) == len(values)


@pytest.mark.medium
def test_no_error_spells_out_a_graph():
    head, cycle = history(kind=Pair)[-1], []
    cycle.append(cycle)
    assert describe_error(ValueError("bad", head)) == "ValueError: bad (too large to show)"
    assert describe_error(ValueError(cycle)) == "ValueError: [[...]]"
    for hint, value in ((int, head), (pydantic.create_model("Item", x=(int, 0)), {"x": head})):
        with pytest.raises(WrongArgument):
            call(holding(hint), "echo", value)
