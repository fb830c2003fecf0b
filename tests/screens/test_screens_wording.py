"""Reasons that nodes send are translated for display."""

import pytest

from zraft.wording import for_display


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
