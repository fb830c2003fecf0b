"""The structs of events agree with the manual, and keep the data as it is."""

import ast
import inspect
import re
from itertools import pairwise

import msgspec
import pytest

from tests.support.sandbox import ROOT
from zraft.wire.event_reading import body_of
from zraft.wire.event_types import TYPES, HookEvent, RoleEvent, data_of
from zraft.wire.events import Event

ROWS = dict(re.findall(r"(?m)^\| `(\w+)` \|.*\| (.*) \|$", (ROOT / "zraft/docs/reference/events.md").read_text()))
OWN_STRUCTS = sorted(TYPES.keys() - {"status"})
HOOK = {"hook": "/a", "seq": 1, "event": "leader", "term": 0, "state": "started"}


def event(kind, data):
    return Event(1, "c", "n1", "0", 1, 0, 1, None, kind, data)


def test_manual_has_a_row_for_each_kind():
    assert ROWS.keys() == TYPES.keys()


@pytest.mark.parametrize("kind", OWN_STRUCTS)
def test_manual_lists_the_required_and_the_optional_keys(kind):
    required, _, optional = re.sub(r" \(.*?\)", "", ROWS[kind]).partition("; ")
    fields = msgspec.structs.fields(TYPES[kind])
    assert set(required.split(", ")) == {field.name for field in fields if field.required}
    assert set(filter(None, optional.split(", "))) == {field.name for field in fields if not field.required}


@pytest.mark.parametrize("kind", OWN_STRUCTS)
def test_each_field_has_a_docstring(kind):
    (struct,) = ast.parse(inspect.getsource(TYPES[kind])).body
    for statement, following in pairwise([*struct.body, None]):
        assert not isinstance(statement, ast.AnnAssign) or isinstance(following, ast.Expr), statement.target.id


@pytest.mark.parametrize("more", [{}, {"owed": []}, {"exit_code": 0}, {"starts_again": False}, {"line": ""}])
def test_absent_key_differs_from_an_empty_value(more):
    assert data_of(body_of(event("hook", HOOK | more))) == HOOK | more


def test_unknown_leader_is_sent_as_null():
    data = data_of(RoleEvent(role="follower", term=0, leader=None, reason="startup", prev_role=None))
    assert data == {"role": "follower", "term": 0, "leader": None, "reason": "startup", "prev_role": None}


def test_unknown_keys_are_ignored_and_other_events_have_no_body():
    assert body_of(event("hook", HOOK | {"later": 1})) == HookEvent(**HOOK)
    assert body_of(event("later", HOOK)) is None
    assert body_of(event("hook", HOOK | {"seq": "one"})) is None
