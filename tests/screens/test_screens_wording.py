"""Reasons that nodes send are translated for display."""

import pytest

from zraft.cli.monitor.printer import brief_text
from zraft.monitor.timeline import Happening
from zraft.wording import for_display, obstacle_for_display


@pytest.mark.parametrize(
    ("sent", "shown"),
    [
        ("it has no leader script", "it has no job"),
        ("its follower script has failed (exit code 1)", "its follower hook failed (exit code 1)"),
        ("leader script failed (signal 9)", "the job failed (signal 9)"),
        (
            (
                "its health check fails: it exceeded its time limit, and its follower script has failed (exit code 1),"
                " and its leader_changed script has failed (signal 9)"
            ),
            (
                "its health check fails: it timed out, and its follower hook failed (exit code 1),"
                " and its leader_changed hook failed (signal 9)"
            ),
        ),
        (
            (
                "another node that can lead: it cannot start the job: no /srv/stop script.sh, and its follower script"
                " has failed (cannot start /srv/{time limit})"
            ),
            (
                "another node that can lead: it cannot start the job: no /srv/stop script.sh, and its follower hook"
                " failed (cannot start /srv/{time limit})"
            ),
        ),
        ("its health check has printed: no majority answered", "its health check has printed: no majority answered"),
        ("see zraft help leader-scripts", "see zraft help leader-scripts"),
        ("the ringleader scripts", "the ringleader scripts"),
    ],
)
def test_reason_is_translated_and_names_stay(sent, shown):
    assert for_display(sent) == shown


@pytest.mark.parametrize("how", ["", " (exit code 127)"])
def test_backoff_is_reworded_only_as_an_obstacle(how):
    """The usual translation is part of the status in JSON."""
    sent = f"its leader script has failed{how}, and its backoff lasts"
    assert obstacle_for_display(sent) == f"the leader hook failed{how}; waiting to retry"
    assert for_display(sent) == f"its leader hook failed{how}, and its backoff lasts"


def test_handover_during_job_set_is_explained():
    line = Happening(0, "n1", "elected leader in term 2 (n2 handed over, since the job was not yet set there)")
    shown = "n1  elected leader in term 2 (n2 handed over, because other nodes got the job first)"
    assert brief_text(line, 2, has_clock=False) == shown


def test_reason_that_is_nested_too_deeply_stays_as_it_is() -> None:
    reason = "another node that can lead: " * 2_000 + "it has no leader script"
    assert for_display(reason) == reason
