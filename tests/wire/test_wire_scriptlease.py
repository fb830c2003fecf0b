"""`LeaseState`: what the entries of the script lease change."""

import pytest

from zraft.wire.script_lease import Claim, Drain, LeaseState, entry_data


@pytest.mark.parametrize("data", [b"\xc1", Claim(2, b"a", b"b").entry("n1", 100)], ids=["garbage", "other term"])
def test_invalid_entry_changes_nothing(data):
    state = LeaseState()
    assert not state.apply(data, 3, 0)
    assert state == LeaseState()


def test_drains_add_up_and_end_one_by_one():
    state = LeaseState()
    for change, drained in [
        (Drain("n2", True), ("n2",)),
        (Drain("n1", True), ("n1", "n2")),
        (Drain("n2", False), ("n1",)),
    ]:
        assert state.apply(entry_data(change), 1, 0)
        assert state.drained == drained
