"""Topic names that the catalog does not accept are stored in permitted characters, and no two alike."""

import pytest
from hypothesis import given
from hypothesis import strategies as some

from zraft.gateway.rest.topic_names import readable, sent, stored
from zraft.machines.catalog import commands
from zraft.machines.catalog.commands import RegisterTopic

PERMITTED = "ABCabc019._-"
NAMES = some.text(max_size=6) | some.text(PERMITTED, max_size=6)
NAMES |= some.builds(lambda name: stored(stored(name)), NAMES) | some.builds("sent--{}".format, NAMES)


@given(NAMES)
def test_topic_name_is_shown_as_sent(name: str) -> None:
    assert sent(stored(name)) == name
    commands.check(RegisterTopic(stored(name)))


@given(some.text(PERMITTED, min_size=1, max_size=60) | some.builds("sent--{}".format, some.text(PERMITTED)))
def test_stored_topic_is_found_by_its_shown_name(name: str) -> None:
    """So a topic that was registered in another way can be read and deleted too."""
    assert stored(sent(name)) == name or name in (".", "..")


@pytest.mark.parametrize("name", ["orders", "a.b_c-1", "Topic-Name", "sent-", "sent--orders", "sent--_zz", "_20"])
def test_accepted_topic_name_is_stored_unchanged(name: str) -> None:
    assert stored(name) == name


def test_command_to_type_has_the_stored_name() -> None:
    name = stored("Topic Name -1")
    text = f"topic {name} has partitions: zraft catalog partition list --topic {name}"
    assert readable(text) == f"topic Topic Name -1 has partitions: zraft catalog partition list --topic {name}"


def test_topic_name_with_spaces_stays_readable() -> None:
    assert stored("Topic Name -1") == "sent--Topic_20Name_20-1"
    assert stored("sent--Topic_20Name_20-1") == "sent--sent--Topic_5F20Name_5F20-1"
