"""Reasons that nodes send are translated for display."""

import pytest

from zraft.wording import for_display


@pytest.mark.parametrize(
    ("sent", "shown"),
    [
        ("it has no leader script", "it has no job"),
        ("its follower script has failed (exit code 1)", "its follower hook failed (exit code 1)"),
        ("leader script failed (signal 9)", "the job failed (signal 9)"),
        ("see zraft help leader-scripts", "see zraft help leader-scripts"),
        ("the ringleader scripts", "the ringleader scripts"),
    ],
)
def test_reason_is_translated_and_names_stay(sent, shown):
    assert for_display(sent) == shown
