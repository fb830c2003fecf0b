"""A query that reads a missing key of a defaultdict leaves the state as it was."""

import dataclasses
from collections import defaultdict
from typing import TypedDict

import msgspec
import pytest

import zraft
from tests.replicated.holders import call
from zraft.machines.replicated.adapter import Adapter
from zraft.testing import StateChanged


@dataclasses.dataclass
class User:
    visits: dict[str, int] = dataclasses.field(default_factory=lambda: defaultdict(int))
    friend: User | None = None


@dataclasses.dataclass
class Team:
    users: list[User]


class Row(TypedDict):
    cells: defaultdict[str, int]


class Tally(zraft.Replicated):
    errors = (LookupError,)
    counts: defaultdict[str, int] = defaultdict(int)
    groups: dict[str, list[int]] = {}
    nested: dict[str, defaultdict[str, int] | None] = {}
    rows: list[Row] = []
    teams: dict[str, Team] = msgspec.field(default_factory=dict)

    @zraft.command
    def fill(self) -> None:
        self.counts["zero"] += 0
        self.groups = defaultdict(list)
        self.nested = {"a": defaultdict(int), "b": None}
        self.rows = [{"cells": defaultdict(int)}]
        self.teams["a"] = Team([User(friend=User())])

    @zraft.query
    def read(self, key: str, fails: bool = False) -> list:
        found = [self.counts[key], self.counts[key * 2], self.groups[key], self.nested["a"][key]]
        found += [self.rows[0]["cells"][key], self.teams["a"].users[0].friend.visits[key]]
        if fails:
            raise LookupError
        return found

    @zraft.query
    def count(self, key: str) -> None:
        self.counts[key] += 1


def test_query_reads_missing_keys_and_leaves_the_state_unchanged():
    call(node := Adapter(Tally), "fill")
    before = list(node.snapshot())
    assert call(node, "read", "x") == call(node, "read", "zero") == [0, 0, [], 0, 0, 0]
    with pytest.raises(LookupError):
        call(node, "read", "y", True)
    assert list(node.snapshot()) == before and node.state.counts == {"zero": 0}


def test_query_ends_although_records_form_a_cycle():
    call(node := Adapter(Tally), "fill")
    (user,) = node.state.teams["a"].users
    user.friend = user
    assert call(node, "read", "x") and not user.visits


def test_query_that_writes_to_a_defaultdict_is_still_reported():
    (tally := zraft.testing.machine(Tally)).fill()
    assert tally.read("x")
    with pytest.raises(StateChanged, match="counts"):
        tally.count("x")
