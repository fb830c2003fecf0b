"""Texts that released nodes, clients and event files use as codes. Another wording would break mixed versions."""

import pytest

from zraft.machines.kv.commands import UNKNOWN_COMMAND, UNKNOWN_QUERY
from zraft.raft.messages import REMOVED
from zraft.raft.types import STOPPING
from zraft.wire.fitness import RELUCTANT
from zraft.wire.requests import FOREIGN_SESSION, OVERTAKEN, REVOKED
from zraft.wire.splitbrain import SPLIT_BRAIN

RELEASED = {
    "it is no member any more": REMOVED,
    "not a command of kv": UNKNOWN_COMMAND,
    "not a query of kv": UNKNOWN_QUERY,
    "unable to run its scripts": RELUCTANT,
    "stopping": STOPPING,
    "not applied now": OVERTAKEN,
    "this key was revoked, or has expired; ask for a new one: zraft key create": REVOKED,
    "this session was opened with another key": FOREIGN_SESSION,
    "SPLIT BRAIN": SPLIT_BRAIN,
}
"""The texts of version 0.12, and their constants."""


@pytest.mark.parametrize("text", RELEASED)
def test_code_is_the_text_that_released_versions_compare(text):
    assert RELEASED[text] == text
