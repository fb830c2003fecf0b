"""`SortedKeys`, compared with a sorted list; with rows so short that they are often split."""

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from zraft.machines.kv import sorted_keys
from zraft.machines.kv.sorted_keys import SortedKeys

KEYS = st.binary(min_size=1, max_size=2)


class AgainstASortedList(RuleBasedStateMachine):
    """The same as a set that is sorted for each comparison."""

    @initialize(keys=st.sets(KEYS, max_size=9))
    def begin(self, keys: set[bytes]) -> None:
        self.keys, self.model = SortedKeys(keys), keys

    @rule(key=KEYS)
    def add_or_remove(self, key: bytes) -> None:
        (self.keys.remove if key in self.model else self.keys.add)(key)
        self.model ^= {key}

    @rule(key=st.just(b"") | KEYS)
    def look(self, key: bytes) -> None:
        assert list(self.keys.since(key)) == sorted(each for each in self.model if each >= key)
        before = [each for each in self.model if each < key or not key]
        assert list(self.keys.before(key)) == sorted(before, reverse=True)

    @rule(start=st.just(b"") | KEYS, end=st.just(b"") | KEYS)
    def count(self, start: bytes, end: bytes) -> None:
        found = [each for each in self.model if start <= each and (each < end or not end)]
        assert self.keys.count(start, end) == len(found)

    @rule()
    def empty(self) -> None:
        for key in self.model:
            self.keys.remove(key)
        self.model = set()

    @invariant()
    def no_row_is_long(self) -> None:
        assert all(len(row) <= 2 * sorted_keys.ROW_KEYS for row in self.keys._rows)
        assert all(self.keys._rows[1:]), "nor is one empty that could go"


@pytest.fixture(autouse=True)
def _short_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_keys, "ROW_KEYS", 2)


TestAgainstASortedList = AgainstASortedList.TestCase
