"""What a replica reports of the surveys of its name, and whose messages count."""

import pytest

from zraft.discovery.lookup import Lookup, Sighting
from zraft.discovery.twins import GONE_MS, Process
from zraft.node.network.name_watch import HEARD_MS, PARTIAL_MS, UNLISTED_MS, NameWatch
from zraft.replica.reminders import AGAIN_MS, Reminders

CLUSTER = 7
ME = Process("me", 1)


def seen(node: str, boot_id: int = 1, cluster_id: int = CLUSTER, **hello) -> Sighting:
    return Sighting(node, cluster_id, hello, boot_id)


def leader(*members: str, **hello) -> Sighting:
    return seen("a", leader="a", nodes=dict.fromkeys(("a", *members), ""), **hello)


class Story:
    """A surveyor whose surveys the test chooses, and the watch of the node `ME`."""

    name = "nodes"

    def __init__(self) -> None:
        self.unlisted = self.lookup = None
        self.now_ms = 0
        self.lines: list[str] = []
        self.watch = NameWatch(self, ME, CLUSTER, self.lines.append)

    def look(self) -> Lookup | None:
        return self.lookup

    def shows(self, for_ms: float, *found: Sighting | None, calls: Process | None = None, **more) -> None:
        for _ in range(int(for_ms) // 1_000):
            self.now_ms += 1_000
            if calls is not None:
                self.watch.heard(calls, self.now_ms)
            self.lookup = Lookup(0, {f"10.0.0.{number}": each for number, each in enumerate(found, 1)}, **more)
            self.watch.look(self.now_ms)

    @property
    def counted(self) -> str:
        return "".join(node for node in "ab" if self.watch.counts(node))


@pytest.fixture
def story() -> Story:
    return Story()


def test_twins_count_only_once_one_is_gone(story):
    story.shows(2_000, seen("me"), seen("b"), seen("b", 2))
    (conflict,) = story.watch.conflicts()
    assert conflict.startswith("several processes run as b, at 10.0.0.2 and at 10.0.0.3") and story.counted == "a"
    story.shows(GONE_MS - 1_000, seen("me"), None, seen("b", 2))
    assert story.counted == "a"
    story.shows(1_000, seen("me"), None, seen("b", 2))
    assert (story.counted, story.watch.conflicts(), story.lines) == ("ab", [], ["b counts again: its copy is gone"])


@pytest.mark.parametrize("other", [seen("b"), seen("b", 2, CLUSTER + 1)], ids=["same process", "other cluster"])
def test_second_address_is_no_twin(story, other):
    story.shows(9_000, seen("me"), seen("me"), seen("b"), other)
    assert (story.counted, story.watch.conflicts()) == ("ab", [])


def test_restart_at_a_new_address_is_no_twin(story):
    """One survey has the last answer of the old process, and the first of the new one."""
    story.shows(3_000, seen("b"), None)
    for found in [(seen("b"), seen("b", 2)), *[(None, seen("b", 2))] * 9]:
        story.shows(1_000, *found)
        assert (story.counted, story.watch.conflicts()) == ("ab", [])


def test_twin_that_the_name_lacks_takes_no_messages_and_tells_the_others(story):
    story.shows(2_000, seen("me", 2), leader("me"))
    assert (story.counted, story.unlisted) == ("", ME)
    other = Story()
    other.shows(2_000, seen("me"), seen("b"), calls=Process("b", 2))
    assert "as b, at 10.0.0.2 and at an address that the name lacks" in other.watch.conflicts()[0]
    assert (other.counted, other.watch.warnings()) == ("a", [])


def test_replica_that_waits_in_vain_warns_and_tells_the_others(story):
    story.shows(UNLISTED_MS, leader())
    assert (story.watch.warnings(), story.unlisted) == ([], None)
    story.shows(1_000, leader())
    assert story.watch.warnings()[0].startswith("the name nodes does not lead to me") and story.unlisted == ME
    story.shows(1_000, leader(), seen("me"))
    assert (story.watch.warnings(), story.unlisted) == ([], None)


@pytest.mark.parametrize(
    ("found", "failure"),
    [(leader("me"), ""), (leader(barred=["me"]), ""), (leader(), "no answer"), (seen("a"), "")],
    ids=["member", "barred", "failed look-up", "no leader"],
)
def test_replica_that_would_not_be_added_does_not_blame_the_name(story, found, failure):
    story.shows(2 * UNLISTED_MS, found, failure=failure)
    assert (story.watch.warnings(), story.unlisted) == ([], None)


def test_member_names_a_replica_as_long_as_that_calls(story):
    story.shows(1_000, seen("me"), leader("me"), calls=Process("b", 1))
    assert story.watch.warnings()[0].startswith("the name nodes does not lead to b") and not story.watch.conflicts()
    story.shows(HEARD_MS, seen("me"), leader("me"))
    assert not story.watch.warnings()


def test_partial_answers_are_reported_if_they_last(story):
    story.shows(PARTIAL_MS, seen("me"), is_partial=True)
    assert not story.watch.warnings()
    story.shows(1_000, seen("me"), is_partial=True)
    assert "only a part of the addresses of nodes" in story.watch.warnings()[0] and not story.watch.conflicts()
    story.shows(1_000, seen("me"))
    assert not story.watch.warnings()


def test_warning_is_logged_at_a_limited_rate():
    lines: list[str] = []
    reminders = Reminders(lines.append)
    for now_ms, warnings in ((0, "a"), (1, ""), (2, "ab"), (AGAIN_MS, "ab")):
        reminders.log(warnings, now_ms)
    assert lines == ["a", "b", "a"]
