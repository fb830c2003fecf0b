"""Sends the same random requests to a real etcd and to zraft, and compares every answer and every event.

Both stores begin empty, and the leases have chosen numbers. So revisions and all else are equal, and only the ids of cluster and
member, the term, and the seconds that a lease has left are taken out. ``ZRAFT_SOAK=1`` sends twenty times as many.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, closing
from random import Random
from typing import Any

import pytest

from tests.etcd.etcd_rig import Caller, Grpc, Json, Refused, b64, needs_etcd, real_etcd, served

pytestmark = [pytest.mark.processes, needs_etcd]
STEPS = 8_000 if os.environ.get("ZRAFT_SOAK") else 400
KEYS = [b"a", b"a/1", b"a/2", b"ab", b"b", b"c\0", b"\xff", b"\xff\xff"]
ENDS = [b"", b"", b"\0", b"a0", b"b", b"z", b"A"]
LEASES = (1, 2, 3)
EVERYTHING = {"key": b64(b"\0"), "range_end": b64(b"\0")}


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[str, str]]:
    """Yield the address of etcd, and that of a follower's gateway."""
    with real_etcd() as etcd, served(2) as zraft:
        yield etcd, zraft.follower()


class Requests:
    """Draws requests: most are valid, and some are wrong in one way."""

    def __init__(self, seed: int) -> None:
        self.random, self.revision = Random(seed), 1

    def maybe(self, chance: float, **fields: Any) -> dict[str, Any]:
        return fields if self.random.random() < chance else {}

    def keys(self) -> dict[str, Any]:
        return {"key": b64(self.random.choice(KEYS)), "range_end": b64(self.random.choice(ENDS))}

    def near(self) -> int:
        return self.revision - self.random.randrange(-1, 12)

    def range(self) -> dict[str, Any]:
        """Ties have no order, and a transaction writes several keys in one revision; so only keys and values are sorted by."""
        bound = self.random.choice(["min_mod", "max_mod", "min_create", "max_create"])
        return {
            **self.keys(),
            **self.maybe(0.3, revision=max(0, self.near())),  # In a transaction, etcd calls a negative one compacted.
            **self.maybe(0.3, limit=self.random.randrange(-1, 4)),
            **self.maybe(0.4, sort_order=self.random.choice(["ASCEND", "DESCEND"])),
            **self.maybe(0.1, keys_only=True),
            **self.maybe(0.1, count_only=True),
            **self.maybe(0.2, **{f"{bound}_revision": self.random.choice([self.near(), self.near(), -1])}),
        }

    def put(self) -> dict[str, Any]:
        value = self.maybe(0.1, ignore_value=True) or {"value": b64(self.random.randbytes(self.random.randrange(3)))}
        lease = self.maybe(0.1, ignore_lease=True) or self.maybe(0.3, lease=self.random.choice(LEASES))
        return {"key": b64(self.random.choice(KEYS)), **value, **lease, **self.maybe(0.5, prev_kv=True)}

    def delete(self) -> dict[str, Any]:
        return {**self.keys(), **self.maybe(0.5, prev_kv=True)}

    def compare(self) -> dict[str, Any]:
        target, field, operand = self.random.choice(
            [
                ("VERSION", "version", self.random.randrange(-1, 3)),
                ("CREATE", "create_revision", self.random.choice([0, self.near()])),
                ("MOD", "mod_revision", self.random.choice([0, -5, self.near()])),
                ("VALUE", "value", b64(self.random.choice([b"", b"\x80"]))),
                ("LEASE", "lease", self.random.choice([0, *LEASES])),
            ]
        )
        result = self.random.choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])
        return {**self.keys(), "target": target, "result": result, field: operand}

    def transaction(self) -> dict[str, Any]:
        """Each branch has at most one operation that can be refused, since the stores look at these in different orders."""
        compares = [self.compare() for _ in range(self.random.randrange(3))]
        return {"compare": compares, "success": self.branch(), "failure": self.branch()}

    def branch(self) -> list[dict[str, Any]]:
        kind = self.random.choice(["range", "put", "put", "delete_range", "txn"])
        draw = {"range": self.range, "put": self.put, "delete_range": self.delete, "txn": self.transaction}[kind]
        steps = [
            {f"request_{kind}": draw()},
            *({"request_range": self.keys()} for _ in range(self.random.randrange(3))),
        ]
        self.random.shuffle(steps)
        return steps

    def draw(self) -> tuple[str, dict[str, Any]]:
        lease = {"ID": self.random.choice(LEASES)}
        choices = [
            (8, "kv/put", self.put),
            (6, "kv/range", self.range),
            (2, "kv/range", lambda: self.range() | {"serializable": True}),
            (2, "kv/deleterange", self.delete),
            (6, "kv/txn", self.transaction),
            (2, "lease/grant", lambda: lease | {"TTL": 6_000}),
            (1, "lease/revoke", lambda: lease),
            (1, "lease/keepalive", lambda: lease),
            (1, "lease/timetolive", lambda: lease | self.maybe(0.5, keys=True)),
            (1, "lease/leases", dict),
        ]
        ((_, path, make),) = self.random.choices(choices, [weight for weight, *_ in choices])
        return path, make()


def outcome(caller: Caller, path: str, body: Any) -> Any:
    try:
        answer = caller.call(path, body)
    except Refused as refused:
        return refused.code, refused.message
    if path == "lease/timetolive":
        answer |= {"TTL": int(answer["TTL"]) > 0, "keys": sorted(answer.get("keys", ()))}
    if path == "lease/leases":
        answer["leases"] = sorted(each["ID"] for each in answer.get("leases", ()))
    return without_ids(answer)


def without_ids(answer: Any) -> Any:
    header = answer.get("header", {})
    assert int(header["cluster_id"]) and int(header["member_id"]) and int(header["raft_term"])
    return answer | {"header": header.get("revision")}


class Pair:
    """Callers of etcd and of zraft."""

    def __init__(self, addresses: tuple[str, str], encoding: type[Caller], stack: ExitStack) -> None:
        self.callers = [stack.enter_context(closing(encoding(address))) for address in addresses]

    def same(self, path: str, body: Any = None) -> Any:
        wanted, found = (outcome(caller, path, body) for caller in self.callers)
        assert found == wanted, (path, body)
        return wanted

    def revision(self) -> int:
        return int(self.same("kv/range", EVERYTHING)["header"])


@pytest.fixture
def pair(both: tuple[str, str], encoding: type[Caller]) -> Iterator[Pair]:
    with ExitStack() as stack:
        yield Pair(both, encoding, stack)


def test_random_requests_get_the_same_answers_and_events(pair: Pair, encoding: type[Caller]) -> None:
    requests, first, refusals = Requests(seed=encoding is Json), pair.revision() + 1, set()
    watched = [
        EVERYTHING | {"prev_kv": True},
        EVERYTHING | {"filters": ["NODELETE"]},
        {"key": b64(b"ab"), "range_end": b64(b"\0"), "filters": ["NOPUT"], "prev_kv": True},
        {"key": b64(b"\xff\xff")},
    ]
    with ExitStack() as stack:
        live = [[stack.enter_context(caller.watch(**each)) for caller in pair.callers] for each in watched]
        for _ in range(STEPS):
            answer = pair.same(*requests.draw())
            if isinstance(answer, tuple):
                refusals.add(answer[1])
            else:
                requests.revision = int(answer["header"])
        pair.same("kv/put", {"key": b64(b"\xff\xff")})
        pair.same("kv/deleterange", {"key": b64(b"\xff\xff")})
        end = pair.revision()
        for request, streams in zip(watched, live, strict=True):
            past = stack.enter_context(pair.callers[1].watch(**request, start_revision=first))
            last = end - (request.get("filters") == ["NODELETE"])
            wanted, *found = (events_up_to(each, last) for each in (*streams, past))
            assert found == [wanted, wanted] and len(wanted) > 5
    assert len(refusals) >= 3 and end - first > STEPS / 5


def events_up_to(stream: Any, last: int) -> list[Any]:
    """Also check that no message has a part of a revision."""
    events: list[Any] = []
    while not events or int(events[-1]["kv"]["mod_revision"]) < last:
        more = stream.next()["events"]
        assert not events or int(more[0]["kv"]["mod_revision"]) > int(events[-1]["kv"]["mod_revision"])
        events += more
    return events


def test_ranges_are_sorted_by_each_field(pair: Pair) -> None:
    for key, value in ("s1", "c"), ("s2", "x"), ("s3", "b"), ("s2", "y"), ("s2", "a"), ("s1", "d"):
        pair.same("kv/put", {"key": b64(key), "value": b64(value)})
    keys = {"key": b64("s"), "range_end": b64("t")}
    for target in ("KEY", "VERSION", "CREATE", "MOD", "VALUE"):
        for more in ({}, {"sort_order": "ASCEND", "limit": 2}, {"sort_order": "DESCEND", "limit": 1}):
            assert pair.same("kv/range", keys | {"sort_target": target, **more})["count"] == "3"
    pair.same("kv/deleterange", keys)


def test_compaction_ends_the_same_reads_and_watches(pair: Pair) -> None:
    key = {"key": b64("old")}
    first = int(pair.same("kv/put", key)["header"])
    for path in ("kv/put", "kv/deleterange", "kv/put"):
        pair.same(path, key)
    for revision in (first + 100, first + 1, first + 1, first):
        pair.same("kv/compaction", {"revision": revision})
    for revision in range(first, first + 5):
        pair.same("kv/range", key | {"revision": revision})
    for start in (first, first + 1):
        found = []
        for caller in pair.callers:
            with caller.watch(**key, start_revision=start) as stream:
                found.append(without_ids(stream.next()))
        assert found[0] == found[1] and ("canceled" in found[0]) == (start == first)


def puts(count: int) -> list[Any]:
    return [{"request_put": {"key": b64(f"many/{number}")}} for number in range(count)]


def test_wrong_requests_are_refused_in_the_same_words(pair: Pair) -> None:
    key = {"key": b64("k")}
    for path, body in [
        *((path, {}) for path in ("kv/range", "kv/put", "kv/deleterange")),
        ("kv/put", key | {"value": b64("x"), "ignore_value": True}),
        ("kv/put", key | {"lease": 5, "ignore_lease": True}),
        ("kv/put", key | {"lease": -5}),
        ("kv/put", key | {"value": b64(bytes(1_600_000))}),
        ("kv/txn", {"compare": [{"range_end": b64("z")}]}),
        ("kv/txn", {"failure": [{}]}),
        ("kv/txn", {"success": puts(129)}),
        ("kv/txn", {"success": [*puts(1), {"request_txn": {"failure": puts(1)}}]}),
        ("lease/grant", {"TTL": 9_000_000_001}),
        ("lease/revoke", {"ID": -1}),
        ("lease/revoke", {}),
        ("election/proclaim", {}),
        ("election/leader", {"name": b64("nobody")}),
        ("auth/authenticate", {"name": "u", "password": "p"}),
        ("cluster/member/promote", {"ID": 1234}),
    ]:
        assert isinstance(pair.same(path, body), tuple), (path, body)
    for path, body in (
        ("lock/lock", {"name": b64("l"), "lease": 77}),
        ("lock/unlock", {}),
    ):  # There etcd loses the code.
        assert len({caller.refusal(path, body)[1] for caller in pair.callers}) == 1
    for number in (0, -1, 77):
        assert pair.same("lease/timetolive", {"ID": number})["TTL"] is False
        assert "TTL" not in pair.same("lease/keepalive", {"ID": number})


def test_requests_on_one_stream_get_the_same_answers(both: tuple[str, str]) -> None:
    def create(**fields: Any) -> dict[str, Any]:
        return {"create_request": {"key": b64("w"), **fields}}

    requests = [
        *(create(), create(), create(watch_id=1), create(watch_id=3), create(), create()),
        *(create(range_end=b64("a")), create(range_end=b64("w")), {"progress_request": {}}),
        {"cancel_request": {"watch_id": 1}},
    ]
    found = []
    for address in both:
        with closing(Grpc(address)) as caller, caller.open("watch") as stream:
            answers = []
            for request in requests:
                stream.send(request)
                answers.append(without_ids(stream.next()))
            stream.send(None)
            caller.put("w")
            found.append((answers, sorted(stream.next().get("watch_id", "0") for _ in range(4))))
    assert found[0] == found[1]
