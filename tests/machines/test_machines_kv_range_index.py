"""The index of ranges finds every range that has a key, and for keys and prefixes no others."""

from itertools import product

from zraft.client.transactions import end_of_prefix
from zraft.machines.kv.range_index import RangeIndex, is_in, stem_of

KEYS = [bytes(each) for length in range(4) for each in product(b"\0ab\xff", repeat=length)]
RANGES = [(start, end) for start, end in product(KEYS, repeat=2) if start < end or not end]


def test_each_key_of_a_range_begins_with_its_stem() -> None:
    for each in RANGES:
        stem = stem_of(*each)
        assert all(key.startswith(stem) for key in KEYS if is_in([each], key)), each


def test_stem_of_a_key_or_a_prefix_is_all_of_it() -> None:
    assert (stem_of(b"a/1", b"a/1\0"), stem_of(b"a/", end_of_prefix(b"a/"))) == (b"a/1", b"a/")


def test_index_groups_keys_by_stem() -> None:
    index = RangeIndex[str]()
    for stem, owner in ((b"a", "x"), (b"a", "y"), (b"ab", "y"), (b"", "z"), (b"b", "z")):
        index.add(stem, owner)
    index.remove(b"b", "z")
    found = {(tuple(places), *owners) for places, owners in index.groups([b"ab", b"b", b"a"])}
    assert found == {((0, 2), "x", "y"), ((0,), "y"), ((0, 1, 2), "z")}


def test_order_of_groups_is_not_that_of_adding() -> None:
    """Watchers are answered in this order, and a seed of the simulator must give the same run in every process."""
    found = []
    for stems in ([b"a", b"ab"], [b"ab", b"a"]):
        index = RangeIndex()
        for stem in stems:
            index.add(stem, stem)
        found.append([list(owners) for _, owners in index.groups([b"abc"])])
    assert found[0] == found[1] == [[b"a"], [b"ab"]]
