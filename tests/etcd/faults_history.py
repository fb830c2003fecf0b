"""Clients that record what they ask and get through gateways that are killed, and watches that resume."""

import http.client
import random
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import closing
from itertools import count
from typing import Any, NamedTuple

from tests.etcd.etcd_rig import Caller, Grpc, Refused, answers, b64, text_of, under
from tests.etcd.faults_rig import UNAVAILABLE, changes_of, create, revision_of
from tests.support.awaiting import eventually
from zraft.simulation.checkers.linearizability import NEVER, Call, State, Step
from zraft.simulation.history import Kind, Operation

KEYS = [f"/history/{number}" for number in range(6)]
CUT = (Refused, OSError, http.client.HTTPException)
"""How a call ends whose gateway or leader is killed."""


def check_cut(error: Exception) -> None:
    assert not isinstance(error, Refused) or error.code == UNAVAILABLE, error


def serving(addresses: list[str], after: str) -> str:
    """Return the next gateway that answers."""
    at = addresses.index(after) + 1
    return eventually("a gateway answers", lambda: next(filter(answers, addresses[at:] + addresses[:at]), None))


class Answered(NamedTuple):
    invoked: int
    returned: int
    term: int


class History:
    """The calls of all clients. The state of a key is its value, which is unique, and its version."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses, self.clock = addresses, count()
        self.calls: dict[str, list[Call]] = defaultdict(list)
        self.answered: list[Answered] = []
        self.written: set[tuple[int, str]] = set()
        """The revision and the key of each change that a client was told of."""

    @property
    def unknown(self) -> int:
        return sum(call.returned == NEVER for calls in self.calls.values() for call in calls)

    def terms_that_went_back(self) -> list[Answered]:
        moments = sorted((at, each) for each in self.answered for at in (each.invoked, each.returned))
        highest, found = 0, []
        for at, each in moments:
            if at == each.returned:
                highest = max(highest, each.term)
            elif each.term < highest:
                found.append(each)
        return found


class Client:
    """Makes one call after another, and goes to the next gateway after an error or by chance."""

    def __init__(self, history: History, encoding: type[Caller], number: int) -> None:
        self._history, self._encoding, self._random = history, encoding, random.Random(number)
        self._caller = encoding(history.addresses[number % len(history.addresses)])
        self._seen: dict[str, str] = {}

    def close(self) -> None:
        self._caller.close()

    def step(self) -> None:
        history, key = self._history, self._random.choice(KEYS)
        make = self._random.choice([self._put, self._get, self._get, self._swap, self._swap, self._delete])
        invoked = next(history.clock)
        path, body, effect = make(key, f"v{invoked}")
        operation = Operation(invoked, b"", Kind.READ if path == "kv/range" else Kind.WRITE, invoked)
        try:
            answer = self._caller.call(path, body)
        except CUT as error:
            check_cut(error)
            if operation.writes:
                history.calls[key].append(Call(operation, invoked, NEVER, effect(None)))
            self._move()
            return
        returned, revision = next(history.clock), revision_of(answer)
        has_written = path == "kv/put" or "succeeded" in answer or "deleted" in answer
        history.calls[key].append(Call(operation, invoked, returned, effect(answer), (revision, not has_written)))
        history.answered.append(Answered(invoked, returned, int(answer["header"]["raft_term"])))
        if has_written:
            history.written.add((revision, key))
        if not self._random.randrange(30):
            self._move()

    def _move(self) -> None:
        self._caller.close()
        self._caller = self._encoding(serving(self._history.addresses, self._caller.address))

    def _put(self, key: str, value: str) -> tuple[str, Any, Callable[[Any], Step]]:
        self._seen[key] = value
        return "kv/put", {"key": b64(key), "value": b64(value)}, lambda _: lambda state: _after_put(state, value)

    def _get(self, key: str, _: str) -> tuple[str, Any, Callable[[Any], Step]]:
        def effect(answer: Any) -> Step:
            seen = next(((text_of(each["value"]), int(each["version"])) for each in answer.get("kvs", ())), ())
            self._seen[key] = seen[0] if seen else "none"
            return lambda state: state if state == seen else None

        return "kv/range", {"key": b64(key)}, effect

    def _delete(self, key: str, _: str) -> tuple[str, Any, Callable[[Any], Step]]:
        def effect(answer: Any) -> Step:
            return lambda state: () if answer is None or ("deleted" in answer) == bool(state) else None

        return "kv/deleterange", {"key": b64(key)}, effect

    def _swap(self, key: str, value: str) -> tuple[str, Any, Callable[[Any], Step]]:
        expected = self._seen.get(key, "none")

        def step(answer: Any, state: State) -> State | None:
            matches = state[:1] == (expected,)
            if answer is not None and ("succeeded" in answer) != matches:
                return None
            return _after_put(state, value) if matches else state

        body = {
            "compare": [{"key": b64(key), "target": "VALUE", "value": b64(expected)}],
            "success": [{"request_put": {"key": b64(key), "value": b64(value)}}],
        }
        return "kv/txn", body, lambda answer: lambda state: step(answer, state)


def _after_put(state: State, value: str) -> State:
    return (value, state[1] + 1 if state else 1)


class Follower:
    """Two watches on one stream, for all keys and for the first. It often goes on at another gateway.

    Each watch resumes after the last revision that any message has named for it.
    """

    RANGES = (under("/history/"), {"key": b64(KEYS[0])})

    def __init__(self, addresses: list[str], encoding: type[Caller], revision: int) -> None:
        self._addresses, self._encoding, self._address = addresses, encoding, addresses[0]
        self._random = random.Random(0)
        self.reached = [revision] * len(self.RANGES)
        self.changes: list[list[tuple[int, str]]] = [[] for _ in self.RANGES]
        self.counts: Counter[str] = Counter()

    def step(self) -> None:
        self._address = serving(self._addresses, self._address)
        requests = [
            create(**keys, start_revision=reached + 1, progress_notify=True)
            for keys, reached in zip(self.RANGES, self.reached, strict=True)
        ]
        try:
            with (
                closing(self._encoding(self._address)) as caller,
                caller.open("watch", *requests, {"progress_request": {}}) as stream,
            ):
                self.counts["streams"] += 1
                for _ in range(self._random.randrange(3, 60)):
                    if (answer := stream.next()) is None:  # As JSON, a stream that is cut off may seem complete.
                        return
                    self._take(answer)
                    if self._encoding is Grpc and not self._random.randrange(5):
                        stream.send({"progress_request": {}})
        except CUT as error:
            check_cut(error)

    def _take(self, answer: Any) -> None:
        assert "canceled" not in answer, answer
        if "created" in answer:
            return
        number, revision, changes = int(answer.get("watch_id", 0)), revision_of(answer), changes_of(answer)
        self.counts["events" if changes else "progress" if number < 0 else "notifications"] += 1
        for each in range(len(self.RANGES)) if number < 0 else [number]:
            assert all(self.reached[each] < at <= revision for at, _ in changes), (self.reached, answer)
            assert revision >= self.reached[each], (self.reached, answer)
            self.changes[each] += changes
            self.reached[each] = revision
