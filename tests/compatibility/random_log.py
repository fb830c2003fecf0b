"""Applies a seeded log of store commands with the zraft that is on the path; prints a checksum of each answer, and of each snapshot.

python tests/compatibility/random_log.py LEVEL
"""

import sys
import zlib
from collections.abc import Iterator
from random import Random

import msgspec

from zraft.machines.kv.store import KeyValueStore
from zraft.raft.types import Entry, EntryKind

try:
    from zraft.machines.state import Machines
except ImportError:  # Version 0.1.0.
    from zraft.machines.sessions import Machines

encode = msgspec.msgpack.encode
KEYS = 12_000
"""More than one command may change at these levels."""


def commands(random: Random, store: KeyValueStore) -> Iterator[list]:
    """Yield commands as plain lists, since their classes have moved between versions."""

    def key() -> bytes:
        return random.choice(
            [b"k%05d" % random.randrange(KEYS), *[b"k%05d" % random.randrange(9)] * 30, b"l", b"l", b"m"]
        )

    def span() -> list:
        start = key()
        return [
            start,
            random.choice([None, None, start[:-1] + b"9", start[:-2] + b"99", *[key()] * (random.random() < 0.2)]),
        ]

    def value() -> bytes:
        return bytes(random.choice([0, 1, 5, 300] * 20 + [600_000]))

    def rarely() -> bool:
        return random.random() < 0.2

    def step(depth: int) -> list:
        kind, revision = (
            random.randrange(10),
            max(0, store.revision - random.choice([0, 3, 40, 2_000, 1 << 40, 1 << 40])),
        )
        if kind < 4:
            return [
                10,
                key(),
                b"" if rarely() else value(),
                random.choice([0, 0, 0, 1]),
                rarely(),
                kind == 0 and rarely(),
                False,
            ]
        if kind < 5:
            return [11, *span(), rarely()]
        if kind < 9 or depth > 2:
            return [
                2,
                *span(),
                revision,
                random.choice([0, 1, 3]),
                random.choice([0, 0, 1, 2, 3, 4, 5]),
                rarely(),
                rarely(),
                rarely(),
            ]
        return transaction(depth + 1)

    def transaction(depth: int) -> list:
        when = [
            [start, random.choice([1, 2, 3, 5]), random.randrange(4), random.randrange(3), end]
            for start, end in (span() for _ in range(random.randrange(3)))
        ]
        return [4, when, *([step(depth) for _ in range(random.randrange(4))] for _ in range(2))]

    while True:
        others = [
            [1, key()],
            [2, key(), None, value()],
            [6, 1, 60],
            [7, random.randrange(4)],
            [5, max(0, store.revision - 30)],
        ]
        yield random.choices([[0, key(), value()], transaction(0), random.choice(others)], [3, 6, 1])[0]


def main(level: int) -> None:
    random, store = Random(level), KeyValueStore()
    machines, made = Machines({"kv": store}), commands(random, store)

    def apply(machine: str, batch: list) -> None:
        data = encode([0, 0, machine, [*map(encode, batch)]])
        result = machines.apply(Entry(index=machines.index + 1, term=1, time_ms=0, kind=EntryKind.COMMAND, data=data))
        print(*(f"{answer[0]}:{zlib.crc32(answer):x}" for answer in result.value or ()))

    if level:
        apply("requires-zraft-0.2", [level])
        apply("kv", [[8, 5 << 20]])
    for _ in range(4):
        apply("kv", [[0, b"k%05d" % number, b"v"] for number in range(KEYS)])
        apply("kv", [[4, [], [[11, b"k", b"l", False]], []]])
        for _ in range(120):
            apply("kv", [next(made) for _ in range(random.randrange(1, 6))])
        snapshot = list(machines.snapshot())
        print(zlib.crc32(b"".join(snapshot)))
        machines.restore(snapshot)


if __name__ == "__main__":
    main(int(sys.argv[1]))
