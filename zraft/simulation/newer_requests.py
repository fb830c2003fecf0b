"""Commands and queries of a simulation that need feature level 1: transactions, ranges, old revisions and compactions.

They change keys of their own, so that `checkers.linearizability` can judge the others one by one.
`checkers.replay` judges these.
"""

from random import Random

from zraft.machines.kv import commands as kv
from zraft.simulation.history import Operation
from zraft.simulation.timeline import chance

KEYS = [b"w%d" % number for number in range(1, 7)]
SHARE = 0.3
"""The share of these requests among all requests for the key-value store."""


class NewerRequests:
    """Creates random requests."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._revision = 1
        """The newest revision that any client has seen."""
        self._tokens = 0

    def is_wanted(self) -> bool:
        """Return whether the next request is one of these."""
        return chance(self._random, SHARE)

    def command(self) -> bytes:
        """Return a transaction, or sometimes a compaction."""
        if chance(self._random, 0.03):
            return kv.encode(kv.Compact(max(1, self._revision - self._random.randrange(40))))
        conditions = [self._condition() for _ in range(self._random.randrange(3))]
        return kv.encode(kv.Transaction(conditions, self._operations(), self._operations()))

    def query(self) -> bytes:
        """Return a range, sometimes of an old revision, or the leases."""
        if chance(self._random, 0.1):
            return kv.encode(kv.ListLeases())
        if chance(self._random, 0.5):
            revision = self._revision - self._random.randrange(20)
        else:
            revision = 0  # The newest.
        return kv.encode(self._range(revision))

    def learn(self, operation: Operation) -> None:
        """Remember the newest revision in the answers."""
        answer = operation.answer[1:]  # The first byte is the kind of answer.
        if operation.writes and isinstance(kv.decode_command(operation.request), kv.Transaction):
            self._revision = max(self._revision, kv.decode_transaction(answer).revision)

    def _range(self, revision: int) -> kv.Range:
        start, end = sorted(self._random.choices(KEYS, k=2))
        order = self._random.choice([kv.Field.KEY, kv.Field.KEY, kv.Field.CHANGED])
        limit = self._random.randrange(4)
        descending = chance(self._random, 0.3)
        return kv.Range(start, end + b"\0", max(0, revision), limit, order, descending)

    def _condition(self) -> kv.Condition:
        field = self._random.choice([kv.Field.VERSION, kv.Field.CREATED, kv.Field.CHANGED])
        operand = self._random.choice([0, 1, self._revision - self._random.randrange(5)])
        return kv.Condition(self._random.choice(KEYS), field, self._random.choice(list(kv.Relation)), max(0, operand))

    def _operations(self) -> list[kv.Operation]:
        """Return one branch of a transaction: up to three writes, and sometimes a delete and a read."""
        written = self._random.sample(KEYS, self._random.randrange(4))
        rest = [key for key in KEYS if key not in written]
        self._tokens += 1
        found: list[kv.Operation] = [
            kv.Write(key, b"v%d" % self._tokens, previous=chance(self._random, 0.3)) for key in written
        ]
        if chance(self._random, 0.4):
            found.append(kv.Remove(self._random.choice(rest)))
        if chance(self._random, 0.3):
            found.insert(self._random.randrange(len(found) + 1), self._range(0))
        return found
