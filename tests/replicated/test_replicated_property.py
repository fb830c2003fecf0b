"""A class behind the codec, restarted at random points, is the same as the plain object: for drawn hints and values."""

import contextlib
import os
from random import Random
from typing import Any
from unittest import mock

import msgspec
import pytest

import zraft
from tests.replicated.drawn import Drawer
from tests.replicated.likeness import picture
from zraft.errors import InvalidRequest
from zraft.machines.digest import digest_of
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.codec import graph, writer
from zraft.machines.replicated.codec.table import Unreadable

pytestmark = pytest.mark.long
AT = zraft.Applied(1, 1, 0, 1, "n1", None)
SEEDS = int(os.environ.get("ZRAFT_SEEDS", "150"))


def class_for(hint: Any) -> type:
    class Rejected(Exception):
        value: hint

    class Late(Rejected):
        pass

    class Holder(zraft.Replicated):
        errors = (Rejected,)
        kept: list[hint] = []
        index: dict[int, hint] = {}
        last: tuple[hint, ...] = ()
        total: float = 0

        @zraft.command
        def keep(self, one: hint, other: hint) -> hint:
            self.kept += [one, other]
            self.total += 1
            return other

        @zraft.command
        def hold_again(self, number: int) -> list[hint]:
            self.index[number] = self.kept[number % len(self.kept)]
            self.last = (self.index[number],)
            return self.kept[:2]

        @zraft.command
        def reject(self, number: int) -> None:
            error = (Late if number % 2 else Rejected)("no", (number,))
            error.value = self.kept[number % len(self.kept)]
            raise error

        @zraft.query
        def show(self, one: hint) -> tuple[hint, dict[int, hint], float]:
            return one, self.index, self.total

    return Holder


def outcome(call: Any, *arguments: Any) -> Any:
    try:
        return picture(call(*arguments))
    except Exception as error:
        if isinstance(error, zraft.ZraftError):
            raise
        return picture(error)


def through(node: Adapter, name: str) -> Any:
    method = node.interface.methods[name]

    def call(*arguments: Any) -> Any:
        request = method.encode(arguments, {})
        return method.read(node.apply(request, AT) if method.is_command else node.query(request))

    return call


@pytest.fixture(params=[None, 0, 6], ids=["trees", "all in pools", "some in pools"])
def form(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Have even small values written as graphs."""
    if request.param is not None:
        monkeypatch.setattr(writer, "SLACK", -(1 << 40))
        monkeypatch.setattr(graph, "SMALL_MAX", request.param)
        monkeypatch.setattr(graph, "CANONICAL_TREE_MAX", 0)
        monkeypatch.setattr(graph, "SAVING_MIN", 0)


@pytest.mark.usefixtures("form")
@pytest.mark.parametrize("first", [0, *(pytest.param(at, marks=pytest.mark.thorough) for at in range(25, SEEDS, 25))])
def test_class_behind_the_codec_is_the_plain_object(first: int) -> None:
    """All that is drawn is on the page's list of what is kept, so no refusal is accepted."""
    for seed in range(first, first + 25):
        drawer, random = Drawer(seed), Random(seed)
        drawn = drawer.draw()
        kind = class_for(drawn.hint)
        plain, node, steady = kind(), Adapter(kind), Adapter(kind)
        for step in range(8):
            name = "keep" if not step else random.choice(["keep", "hold_again", "reject", "show"])
            found = []
            for call in (getattr(plain, name), through(node, name), through(steady, name)):
                drawer.rewound(seed * 100 + step)
                arguments = [drawn.value() for _ in range({"keep": 2, "show": 1}.get(name, 0))] or [step]
                found.append(outcome(call, *arguments))
            assert found[0] == found[1] == found[2], f"seed {seed}, step {step}: {name} with {drawn.hint}"
            if random.random() < 0.5:
                snapshot, node = list(node.snapshot()), Adapter(kind)
                node.restore(snapshot)
            assert picture(node.state, {}) == picture(plain, {}), f"seed {seed}, step {step}: {drawn.hint}"
        digest = digest_of(node.snapshot())
        with mock.patch.object(writer, "SLACK", 1 << 40):
            assert digest == digest_of(steady.snapshot()), f"seed {seed}"


@pytest.mark.usefixtures("form")
def test_damaged_request_or_snapshot_gets_its_own_error() -> None:
    """Any other exception fails the test."""
    refused = 0
    for seed in range(60):
        drawer, random = Drawer(seed), Random(seed)
        drawn = drawer.draw()
        node = Adapter(class_for(drawn.hint))
        request = node.interface.methods["keep"].encode((drawn.value(), drawn.value()), {})
        node.apply(request, AT)
        snapshot = b"".join(node.snapshot())
        for _ in range(30):
            with contextlib.suppress(Unreadable, msgspec.MsgspecError, UnicodeDecodeError):
                node.restore([damaged(snapshot, random, keep=8)])
            node.restore([snapshot])
            try:
                node.apply(damaged(request, random), AT)
            except InvalidRequest:
                refused += 1
    assert refused > 900


def damaged(data: bytes, random: Random, keep: int = 0) -> bytes:
    changed = bytearray(data)
    changed[random.randrange(keep, len(data))] = random.choice([0, 1, 2, 0x7F, 0x90, 0x91, 0xC0, 0xFF])
    return bytes(changed)
