"""Single rules that keep the generations of a recovered cluster apart."""

from random import Random
from unittest.mock import Mock

import pytest

from tests.storage.crashfs import CrashFS
from zraft.raft.core import Raft
from zraft.raft.policy import Policy
from zraft.raft.state import Settings
from zraft.raft.types import Entry, EntryId, EntryKind, HardState, Membership, Recovered
from zraft.replica.membership.generations import Generations
from zraft.simulation.plan import POWER_FAULTS
from zraft.storage import generation_file
from zraft.wire.generations import Generation, Mark


def core(last_index: int) -> Raft:
    entries = [Entry(1, index, EntryKind.TICK, 0, b"") for index in range(1, last_index + 1)]
    return Raft(Settings("n1", "d"), Recovered(HardState(1), entries), Membership(("n1", "n2")), Random(0), 0)


@pytest.mark.parametrize(("last_index", "has_served"), [(3, False), (4, True)])
def test_generation_marks_replies_only_once_it_has_served(last_index: int, has_served: bool) -> None:
    """Otherwise a client that hears a node recovered by mistake refuses the healthy majority."""
    environment, mark = Mock(), Mark(Generation(3, 7), (), is_survivor=True)
    Generations(core(last_index), mark, Mock(), environment, Mock())
    environment.network.set_generation.assert_called_once_with(mark.generation, has_served=has_served)


def test_node_that_abstains_gives_no_vote() -> None:
    raft = core(3)
    assert not raft.may_vote_for(EntryId(1, 3), "d")
    raft.set_policy(Policy(abstains=True))
    assert raft.may_vote_for(EntryId(1, 3), "d")


@pytest.mark.parametrize("kind", POWER_FAULTS)
def test_generation_file_survives_a_power_loss(kind: str) -> None:
    fs = CrashFS()
    for content in (b"first", b"second"):
        generation_file.write(fs, content)
        assert generation_file.read(fs.after_power_loss(kind), bytes) == content
