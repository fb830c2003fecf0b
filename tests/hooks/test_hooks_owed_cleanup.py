"""How the node's handle of its guard tracks the cleanup that a dead guard would leave."""

from pathlib import Path

from zraft.hooks.running.guard_process import _OwedCleanup
from zraft.hooks.running.guard_reports import Ended, Waiting


def test_cleanup_is_owed_until_its_own_run_has_ended(tmp_path: Path) -> None:
    owed = _OwedCleanup(tmp_path / "lock")
    owed.ordered({"seq": 1, "event": "leader", "afterwards": {"seq": 2, "event": "follower"}})
    for seq, is_owed in ((1, True), (2, False)):
        owed.reported(Ended(seq=seq, exit_code=0, duration_ms=0, reason="exit"))
        owed.reported(Waiting("another attempt"))
        assert owed.is_put_off is is_owed
