"""Equal states have equal digests, and others have others, whichever way a machine writes its snapshot."""

import gzip
import os
import pickle
import zlib
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from hashlib import sha256
from random import Random

import pytest

from zraft.machines.digest import digest_of

PROTOCOLS = range(2, pickle.HIGHEST_PROTOCOL + 1)


@dataclass
class Seat:
    owner: object


class Colour(Enum):
    RED = 1
    BLUE = 2


def pickled(value: object, protocol: int = 4) -> bytes:
    return digest_of([pickle.dumps(value, protocol)])


def containing_itself(name: str) -> Seat:
    seat = Seat([name])
    seat.owner.append(seat)
    return seat


@pytest.mark.parametrize(
    "data",
    [
        *(b"", b"{}", b"\x80\x04 is no pickle", pickle.dumps(1) + b"and more"),
        *(b"x^2 is not compressed", zlib.compress(b"cut short")[:-1], zlib.compress(b"whole") + b"and more"),
    ],
)
def test_other_snapshots_count_by_their_bytes(data: bytes) -> None:
    for cut in range(len(data) + 1):
        assert digest_of([data[:cut], b"", data[cut:]]) == sha256(data).digest()


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_restored_state_equals_the_one_that_never_stopped(protocol: int) -> None:
    ran_on = [{"name": "Ada", "paid": Decimal(0)}]
    restored = pickle.loads(pickle.dumps(ran_on))
    for state in (ran_on, restored):
        state.append({"name": "Bob", "paid": ran_on[0]["paid"]})
    assert pickle.dumps(ran_on, protocol) != pickle.dumps(restored, protocol)
    assert pickled(ran_on, protocol) == pickled(restored, protocol)


@pytest.mark.parametrize("protocol", [4, 5])
@pytest.mark.parametrize("kind", [set, frozenset])
def test_order_of_a_set_does_not_count(kind: type, protocol: int) -> None:
    one, other = Seat(kind([0, 8])), Seat(kind([8, 0]))
    assert pickle.dumps(one, protocol) != pickle.dumps(other, protocol)
    assert pickled(one, protocol) == pickled(other, protocol)


def test_default_protocols_of_all_pythons_agree() -> None:
    state = {"seats": {Colour.RED: Seat(b"Ada")}, "day": date(2000, 1, 1), "guests": {"Bob"}}
    assert pickled(state, 4) == pickled(state, 5)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_other_values_have_other_digests(protocol: int) -> None:
    values = [
        *(None, 0, 1, True, 1.0, "1", b"1", "\ud800", 1 << 20_000, [], (), {}, set(), {1}, {2}, [1, 2], [2, 1], [[1], 2]),
        *({"a": 1}, {"a": 2}, {"b": 1}, {"a": 1, "b": 2}, {"b": 2, "a": 1}, Seat(1), Seat(2), Colour.RED, Colour.BLUE),
        *(deque([1]), deque([2]), deque([1, 2]), OrderedDict(a=1), OrderedDict(a=2), OrderedDict(b=1)),
        *(defaultdict(list), defaultdict(int), date(2000, 1, 1), date(2000, 1, 2), Decimal(1), Decimal(2)),
        *(containing_itself("Ada"), containing_itself("Bob")),
    ]  # fmt: skip
    digests = [pickled(value, protocol) for value in values]
    assert len(set(digests)) == len(values)
    assert not {sha256(pickle.dumps(value, protocol)).digest() for value in values} & set(digests)


def test_each_of_several_pickles_counts() -> None:
    def digest(last: list[int]) -> bytes:
        return digest_of([pickle.dumps("first"), pickle.dumps(set(last))])

    assert digest([0, 8]) == digest([8, 0]) != digest([0, 9])
    data = pickle.dumps({0, 8})
    assert digest_of([b"", data[:1], data[1:5], data[5:]]) == pickled({8, 0})


def test_damaged_pickles_have_a_digest() -> None:
    whole = pickle.dumps([containing_itself("Ada"), {1, 2}, {"day": date(2000, 1, 1)}, 1.5])
    random = Random(1)
    for _ in range(2_000):
        damaged = bytearray(whole)
        damaged[random.randrange(len(whole))] = random.randrange(256)
        assert len(digest_of([bytes(damaged)])) == 32


def test_compressed_snapshots_count_by_their_content() -> None:
    content = Random(1).randbytes(50_000)
    ways = [
        [gzip.compress(content, mtime=1)],
        [gzip.compress(content[:20_000], mtime=2), gzip.compress(content[20_000:])],
        *([zlib.compress(content, level)] for level in (1, 4, 6, 9)),
    ]
    assert {digest_of(chunks) for chunks in ways} == {digest_of([content])}
    assert digest_of([gzip.compress(pickle.dumps({0, 8}))]) == pickled({8, 0})


def test_depth_has_no_limit() -> None:
    def nested(depth: int) -> bytes:
        return digest_of([b"\x80\x04N" + pickle.TUPLE1 * depth + pickle.STOP])

    assert nested(5_000) != nested(5_001) and nested(2) == pickled(((None,),))


def test_what_is_shared_is_read_once() -> None:
    value = []
    for _ in range(100):
        value = [value, value]
    assert pickled(value) != pickled(value[0])


def test_nothing_that_a_pickle_names_is_called(tmp_path) -> None:
    class Makes:
        def __reduce__(self) -> tuple:
            return os.mkdir, (str(tmp_path / "made"),)

    assert pickled(Makes()) != pickled(None)
    assert not (tmp_path / "made").exists()
