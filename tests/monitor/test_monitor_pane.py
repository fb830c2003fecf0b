"""The pane on the first screen of ``zraft monitor``, and the filter in its view of the log."""

import gc

import pytest

from tests.monitor.monitor_rig import app, leads, lines, other
from zraft.cli.common.screen import read_keys
from zraft.cli.monitor.interactive import ARRIVALS_MAX
from zraft.cli.monitor.layout import Look, frame
from zraft.client.observe.subscriptions import Feed
from zraft.wire.events import Event

FIVE = ["n1", "n2", "n3", "n4", "n5"]


def printed(at, line, node="n1", **more):
    return other(at, "hook", node, event="leader", seq=1, state="output", line=line, **more)


def logged(at, message):
    return other(at, "log", level="INFO", message=message)


def below(screen, title="JOB AND HOOK OUTPUT"):
    (place,) = (place for place, line in enumerate(screen) if line.startswith(title))
    return [line.strip() for line in screen[place + 1 : -1] if line]


def messages(shown, typed):
    return [line.partition("INFO ")[2] for line in below(lines(shown, *read_keys(typed.encode())), "NODE LOGS")]


def test_pane_has_four_lines_beside_a_long_list_and_grows():
    events = [other(at, "violation", text="x") for at in range(99)] + [printed(at, f"tick {at}") for at in range(99)]
    scene = app(events, nodes=FIVE)._scene()
    screens = [frame(scene, Look(controls=("an answer", "keys")), 80, height) for height in (24, 40, 60)]
    small, medium, large = (sum("tick" in line for line in screen) for screen in screens)
    assert 4 <= small < medium < large
    assert all("tick 98" in screen[-4] and "BROKEN" in str(screen) for screen in screens)


def test_pane_follows_the_log_while_the_user_has_no_script():
    shown = app([logged(1, "hello"), printed(2, "bundled", is_bundled=True)])
    assert below(lines(shown), "NODE LOGS") == ["00:00:00.001  n1  INFO hello"]
    shown.take([other(3, "status", has_script=True)])
    assert below(lines(shown)) == ["no recent lines"]
    shown.take([other(4, "status", has_script=False)])
    assert below(lines(shown), "NODE LOGS")


def test_late_line_is_sorted_in():
    shown = app([printed(1_050, "START", "n2"), printed(3_000, "STOP", printed_ms=1_007)])
    assert below(lines(shown)) == ["00:00:01.007  n1  STOP", "00:00:01.050  n2  START"]
    shown.take([logged(1_050, "START")])
    assert [line.split()[-1] for line in below(lines(shown, "l"), "NODE LOGS")] == ["STOP", "START"]


@pytest.mark.parametrize("is_whole", [True, False])
def test_first_lines_of_a_node_that_is_back_are_awaited(is_whole):
    def event(boot, seq):
        return Event(1, "c", "n1", boot, seq, 0, 1, None, "hook", {})

    feed = Feed(0, is_whole=is_whole)
    feed.recent([event("old", 1)])
    feed.connected(5_000)
    assert feed.live(event("new", 2), 5_001) + feed.expire(6_000) == []
    (delivery,) = feed.recent([event("new", 1), event("new", 2)])
    assert [each.seq for each in delivery.events[delivery.hidden :]] == [1, 2]


def test_pane_shows_the_chosen_nodes_only_and_escapes_their_text():
    shown = app([printed(1, "a"), printed(2, "\x1b[2J", "n2")], only=["n2"])
    assert below(lines(shown)) == ["00:00:00.002  n2  \\x1b[2J"]


def test_frozen_pane_stands_still_beside_a_job_that_prints():
    shown = app([printed(at, f"tick {at}") for at in range(ARRIVALS_MAX)])
    frozen = lines(shown, "space")
    shown.take([printed(ARRIVALS_MAX + at, "new") for at in range(9)])
    assert lines(shown) == frozen
    assert below(lines(shown, "left"))[-1].endswith(f"tick {ARRIVALS_MAX - 2}")


def test_memory_levels_off_beside_a_job_that_prints():
    shown = app([])
    counts = []
    for begin in (0, ARRIVALS_MAX):
        for at in range(begin, begin + ARRIVALS_MAX):
            shown.take([printed(at, "tick"), logged(at, "tick")])
        lines(shown)
        counts.append(sum(type(each) is Event for each in gc.get_objects()))
    assert ARRIVALS_MAX <= counts[1] <= counts[0]


def test_filter_takes_every_character_as_text():
    shown = app([logged(1, "Quorum [lost? ü"), logged(2, "other")])
    assert messages(shown, "l/quorum [l\x1b[Aost? Ü") == ["Quorum [lost? ü"]
    assert not shown._quits
    assert messages(shown, "x") == []
    assert "0 of 2 lines" in str(lines(shown))
    assert len(messages(shown, "\x1b")) == 2


def test_slash_recalls_the_filter():
    """A second slash began with an empty text in derailed/k9s#3106."""
    shown = app([logged(1, "job a"), logged(2, "job b"), logged(3, "b")])
    assert messages(shown, "l/job a\r") == ["job a"]
    assert messages(shown, "/\x7fb\r") == ["job b"]


def test_filter_holds_for_old_and_new_lines_until_escape():
    """Another key brought the hidden lines back in derailed/k9s#3080."""
    shown = app([logged(1, "job a"), logged(2, "other")])
    messages(shown, "l/job\r")
    shown.take([logged(3, "job b"), logged(4, "other")])
    assert messages(shown, "??  ") == ["job a", "job b"]
    assert len(messages(shown, "\x1b")) == 4
    assert "WHAT HAPPENED" not in str(lines(shown))
    assert "WHAT HAPPENED" in str(lines(shown, "escape"))


def test_log_view_wraps_a_long_line():
    words = [f"word{number}" for number in range(60)]
    shown = app([logged(1, " ".join(words))])
    assert " ".join(below(lines(shown, "l"), "NODE LOGS")).split() == ["00:00:00.001", "n1", "INFO", *words]


@pytest.mark.parametrize(("back", "hint"), [(0, "below: PgDn"), (99, "above: PgUp")])
def test_view_that_does_not_fit_counts_its_hidden_lines(back, hint):
    scene = app([])._scene()
    whole = below(frame(scene, Look("help"), 80, 24), "KEYS")
    screen = frame(scene, Look("help", back=back), 80, 12)
    assert any(line.startswith("KEYS (") and line.endswith(f" more {hint})") for line in screen)
    assert whole[-1 if back else 0] in below(screen, "KEYS")


def test_lost_election_is_told_in_words():
    votes = {"votes_for": ["n3"], "votes_against": [], "expected": FIVE, "cause": "timeout"}
    lost = other(1_001, "candidacy", "n3", term=1, outcome="another_leads", duration_ms=225, **votes)
    assert "n3 lost to another node in 225 ms" in str(lines(app([leads(1_000, 1), lost], nodes=["n1"]), "v"))
