"""The protocol between node, guard and keeper: round trips and invalid messages."""

import itertools
import json
import os
import re
import subprocess
import sys

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from zraft.hooks.guard import protocol as wire
from zraft.hooks.guard.protocol import HOLDER_REPORTS, REPORTS
from zraft.hooks.running import guard_reports
from zraft.hooks.running.guard_process import GUARD
from zraft.hooks.running.holder_reports import decode_of_holder

NUMBERS = st.integers(0, (1 << 63) - 1)
WORDS = st.text(st.characters(exclude_characters="\0"))
RUN_ORDERS = st.fixed_dictionaries(
    {
        "kind": st.just("run"),
        "seq": NUMBERS,
        "event": WORDS,
        "argv": st.lists(WORDS, min_size=1).filter(lambda words: words[0]),
        "env": st.dictionaries(WORDS.filter(lambda name: name and "=" not in name), WORDS),
        "cwd": WORDS,
        "timeout_ms": st.none() | NUMBERS,
        "grace_ms": NUMBERS,
        "deadline_ms": st.none(),
        "user": st.none(),
        "script_lease": st.none(),
        "follows": st.none() | NUMBERS,
        "afterwards": st.none(),
    }
)
PINGS = st.builds(lambda n: {"kind": "ping", "n": n}, NUMBERS)


SECRET = "5e" * 32
SCRIPT_LEASE = {"term": 3, "released": SECRET, "died": SECRET, "lasting": True}
USER = {"uid": 7, "gid": 8, "groups": [8, 9]}
RUN = {
    "kind": "run",
    "seq": 1,
    "event": "leader",
    "argv": ["/x"],
    "env": {},
    "cwd": "/",
    "user": USER,
    "timeout_ms": None,
    "grace_ms": 1,
    "deadline_ms": 5,
    "script_lease": SCRIPT_LEASE,
    "follows": None,
}
CLEANING = RUN | {"event": "follower", "deadline_ms": None, "script_lease": None, "follows": 1, "afterwards": None}
LEADING = RUN | {"afterwards": CLEANING}


def pieces(data: bytes, cuts: list[int]) -> list[bytes]:
    at = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cuts)})
    return [data[begin:end] for begin, end in itertools.pairwise(at)]


@pytest.mark.medium
@given(st.lists(RUN_ORDERS | PINGS, max_size=5), st.lists(NUMBERS, max_size=8))
def test_orders_survive_any_split_of_bytes(orders: list[dict], cuts: list[int]) -> None:
    decoder = wire.Decoder(wire.ORDERS)
    out = []
    for piece in pieces(b"".join(map(wire.encode, orders)), cuts):
        messages, mistakes = decoder.feed(piece)
        assert mistakes == []
        out += messages
    assert out == orders


@given(st.binary(max_size=200), st.lists(NUMBERS, max_size=4))
@example(b"[" * 100_000, [])
@example(b'{"kind":"ping","n":' + b"1" * 5_000 + b"}", [])
@example(b'{"kind":"ping","n":NaN}', [])
def test_invalid_line_is_reported_and_next_one_is_read(rubbish: bytes, cuts: list[int]) -> None:
    decoder = wire.Decoder(wire.ORDERS)
    messages = []
    for piece in pieces(rubbish + b"\n" + wire.encode({"kind": "ping", "n": 7}), cuts):
        messages += decoder.feed(piece)[0]
    assert messages[-1] == {"kind": "ping", "n": 7}


VALUES = st.recursive(
    st.none() | st.booleans() | NUMBERS | WORDS,
    lambda of: st.lists(of, max_size=4) | st.dictionaries(WORDS, of, max_size=4),
    max_leaves=10,
)


@given(VALUES)
def test_invalid_order_is_rejected_in_one_line(value: object) -> None:
    messages, mistakes = wire.Decoder(wire.ORDERS).feed(json.dumps(value).encode() + b"\n")
    assert messages == []
    assert len(mistakes) == 1
    assert len(mistakes[0].splitlines()) == 1


def test_overlong_line_is_rejected_without_being_stored() -> None:
    decoder = wire.Decoder(wire.ORDERS)
    mistakes = []
    for _ in range(40):
        mistakes += decoder.feed(b"x" * (1 << 16))[1]
    assert mistakes == [f"a line of more than {wire.MESSAGE_BYTES_MAX} bytes"]
    assert len(decoder._pending) == 0
    assert decoder.feed(b'x\n{"kind":"end"}\n') == ([{"kind": "end"}], [])


def test_environment_without_utf8_survives() -> None:
    text = os.fsdecode(b"caf\xe9")
    order = LEADING | {"argv": ["/x", text], "env": {"A": text}}
    assert wire.Decoder(wire.ORDERS).feed(wire.encode(order)) == ([order], [])


def test_wrong_fields_are_named() -> None:
    right = LEADING
    assert wire.flaw(right, wire.ORDERS) is None
    wrong = {
        "seq": [-1, 1 << 63, "1", None, True, 1.0],
        "event": [None, 1, "a\0b"],
        "argv": [[], [""], "/x", ["/x", "a\0b"], ["/x", 1]],
        "env": [[], {"A": 1}, {"": "x"}, {"A=B": "x"}, {"A": "a\0b"}],
        "cwd": [None, "a\0b"],
        "timeout_ms": [-1, "1", False],
        "grace_ms": [None, -1],
        "deadline_ms": [-1, "1"],
        "user": [7, "root", {}, USER | {"uid": "root"}, USER | {"groups": 7}, USER | {"shell": "/bin/sh"}],
        "script_lease": [
            3,
            {},
            *({**SCRIPT_LEASE, name: ""} for name in SCRIPT_LEASE),
            SCRIPT_LEASE | {"died": SECRET[1:]},
        ],
        "follows": [-1, "1"],
        "afterwards": [1, {}, LEADING, CLEANING | {"env": 1}, CLEANING | {"env": {"ZRAFT_REASON": "x"}}],
    }
    for name, values in wrong.items():
        for value in values:
            assert wire.flaw(right | {name: value}, wire.ORDERS) == f"run with a wrong {name}"
        without = {key: value for key, value in right.items() if key != name}
        assert wire.flaw(without, wire.ORDERS) == f"run without {name}"
    assert wire.flaw(right | {"shell": "x"}, wire.ORDERS) == "run with shell"


def test_only_leader_runs_have_lease_fields() -> None:
    assert wire.flaw(CLEANING, wire.ORDERS) is None
    for name in ("deadline_ms", "script_lease", "afterwards"):
        assert wire.flaw(CLEANING | {name: LEADING[name]}, wire.ORDERS) == f"run with a wrong {name}"


def test_error_text_contains_no_secrets() -> None:
    for wrong in (
        {"script_lease": SCRIPT_LEASE | {"term": -1}},
        {"script_lease": SCRIPT_LEASE, "seq": None},
        {"script_lease": [SECRET]},
        {SECRET: 1},
    ):
        line = wire.encode(LEADING | wrong)
        for text in (line, line[:-3] + b"\n", b"[" + line, line.replace(b"{", b"(")):
            messages, mistakes = wire.Decoder(wire.ORDERS).feed(text)
            assert messages == []
            assert mistakes
            assert SECRET[:8] not in str(mistakes) or SECRET in wrong


def test_keeper_gets_neither_lease_nor_deadline() -> None:
    assert not {"script_lease", "deadline_ms", "afterwards"} & wire.KEEPER_ORDERS["run"].keys()
    assert {*wire.KEEPER_REPORTS} - {"killing", "escaped"} < {*wire.REPORTS}


def test_docstring_table_has_all_kinds_and_fields() -> None:
    assert wire.__doc__ is not None
    documented = {}
    text = re.sub(r",\n +", ", ", wire.__doc__)
    for kind, fields in re.findall(r"^(\w+)  +((?:[\w, ]|no fields)+)(?::|$)", text, re.MULTILINE):
        documented[kind] = set() if fields == "no fields" else set(fields.split(", "))
    defined = {kind: set(fields) for kind, fields in {**wire.ORDERS, **wire.REPORTS}.items()}
    assert documented == defined


def test_writer_keeps_order_and_limits_backlog() -> None:
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    os.set_blocking(reading, False)
    writer = wire.Writer(writing, 10_000)
    sent = 0
    while writer.offer({"kind": "pong", "n": sent}):
        sent += 1
    assert 10_000 <= writer.backlog_bytes < 10_100
    decoder = wire.Decoder(wire.REPORTS)
    seen = []
    while len(seen) < sent:
        seen += decoder.feed(os.read(reading, 1 << 16))[0]
        writer.flush()
    assert [message["n"] for message in seen] == list(range(sent))
    while writer.offer({"kind": "pong", "n": 0}):
        pass
    writer.put_first({"kind": "pong", "n": 1})
    writer.put_first({"kind": "pong", "n": 2})
    later: list[int] = []
    while writer.backlog_bytes:
        later += [message["n"] for message in decoder.feed(os.read(reading, 1 << 16))[0]]
        writer.flush()
    later += [message["n"] for message in decoder.feed(os.read(reading, 1 << 16))[0]]
    assert 0 < later.index(2) == later.index(1) - 1  # Before what waited, and after what the pipe held.
    assert later.index(1) < len(later) - 100
    os.close(reading)
    writer.put({"kind": "pong", "n": 0})
    assert writer.broken
    assert writer.backlog_bytes == 0
    os.close(writing)


@pytest.mark.parametrize("kind", REPORTS)
def test_each_report_has_a_struct_with_exactly_its_fields(kind):
    message = dict.fromkeys(REPORTS[kind].keys() - {"holder"}) | {"kind": kind}
    report = guard_reports.decode(message)
    assert (type(report).__name__.lower(), {*report.__struct_fields__}) == (kind, {*REPORTS[kind]})


@pytest.mark.parametrize("kind", HOLDER_REPORTS)
def test_each_report_of_a_holder_has_a_struct_with_exactly_its_fields(kind):
    fields = HOLDER_REPORTS[kind].keys() - {"line"}
    assert {*decode_of_holder(dict.fromkeys(fields) | {"kind": kind}).__struct_fields__} == fields


@pytest.mark.parametrize(
    ("fields", "signal_to"),
    [
        ({"ends_at_exit": True, "signal_to": "main"}, "main"),
        ({"is_service": True}, "all"),
        ({"is_service": True, "signals_group": True}, "group"),
        ({"is_service": True, "signals_group": True, "signals_main": True}, "main"),
    ],
)
def test_keeper_understands_a_guard_of_this_and_of_the_previous_release(fields, signal_to) -> None:
    order = {"kind": "run", "seq": 1, "argv": ["/a"], "env": {}, "cwd": "/", "user": None, "timeout_ms": None}
    order |= {"grace_ms": 1, "nice": 0}
    decoded = wire.Decoder(wire.KEEPER_ORDERS).feed(wire.encode(order | fields))
    assert decoded == ([order | {"ends_at_exit": True, "signal_to": signal_to}], [])


@pytest.mark.processes
def test_new_guard_runs_the_cleanup_that_a_node_of_the_previous_release_passes_on(tmp_path) -> None:
    order = {"kind": "run", "seq": 2, "event": "follower", "argv": ["/bin/sh", "-c", ": > ran"], "cwd": str(tmp_path)}
    order |= {"env": {}, "user": None, "timeout_ms": 60_000, "grace_ms": 1, "deadline_ms": None, "office": None}
    order |= {"follows": 1, "afterwards": None, "retries": True, "is_service": False, "signals_group": True}
    subprocess.run([sys.executable, GUARD, tmp_path / "lock", "1"], input=wire.encode(order), check=True, timeout=60)
    assert (tmp_path / "ran").exists()
