"""Power loss at every operation of the log, with every possible outcome for unsynced data.

Recovery must return a prefix of all writes that contains every acknowledged one, and never half of a batch.
"""

import errno
import os
from functools import partial

import pytest

from tests.storage.crashed_runs import every_crash
from tests.storage.crashfs import AFTER_CRASHES, CrashFS
from tests.storage.logmodel import entry, open_log, openings_cut_off, recovered_state, write
from zraft.errors import StorageError
from zraft.raft.types import HardState
from zraft.simulation.disk import Ended
from zraft.simulation.plan import POWER_FAULTS

SOAK = bool(os.environ.get("ZRAFT_SOAK"))

pytestmark = pytest.mark.long


def test_script_has_enough_crash_points() -> None:
    operations = {what for what, _ in every_crash()[-1].fs.log}
    assert operations == {"create", "pwritev", "datasync", "sync_directory", "truncate", "rename", "unlink"}
    assert len(every_crash()) > 250


@pytest.mark.parametrize("variant", AFTER_CRASHES)
def test_crash_keeps_acknowledged_writes_and_adds_none(variant: str) -> None:
    for point, run in enumerate(every_crash()):
        for seed in range(1 if variant in ("lose_all", "keep_all", "zeros", "kill") else 8 if SOAK else 3):
            fs = run.fs.after_kill() if variant == "kill" else run.fs.after_power_loss(variant, seed)
            storage = open_log(fs)
            state = recovered_state(storage)
            assert state in run.allowed(), f"point {point}, {variant} {seed}"
            assert not storage.recovered.damage, f"point {point}, {variant} {seed}: a crash is no damage"
            following = storage.recovered.base.index + len(state.entries) + 1
            storage.write([write(entry(following, 9), hard_state=HardState(9, "n1"))])
            after = state.after(write(entry(following, 9), hard_state=HardState(9, "n1")))
            assert recovered_state(open_log(fs.after_power_loss("lose_all"))) == after


@pytest.mark.parametrize("variant", AFTER_CRASHES)
def test_crash_during_recovery_changes_nothing(variant: str) -> None:
    for number, run in enumerate(every_crash()[::5]):
        first = POWER_FAULTS[number % len(POWER_FAULTS)]
        expected = recovered_state(open_log(run.fs.after_power_loss(first, number)))
        crashed = partial(run.fs.after_power_loss, first, number)
        for point, fs in openings_cut_off(crashed, variant):
            assert recovered_state(open_log(fs)) == expected, f"{run.fs.points} {first}, {variant} at {point}"


def test_recovered_write_is_durable_after_restart() -> None:
    """A killed process leaves a write in memory. Once acknowledged after a restart, it must survive a power loss."""
    seen_unsynced = False
    for run in every_crash():
        fs = run.fs.after_kill()
        given = recovered_state(open_log(fs))
        seen_unsynced = seen_unsynced or given == run.in_flight
        for seed, variant in enumerate(POWER_FAULTS):
            assert recovered_state(open_log(fs.after_power_loss(variant, seed))) == given
    assert seen_unsynced, "no crash left a write that was visible and not durable"


def test_failed_sync_is_not_trusted_after_restart() -> None:
    """After a failed sync, the kernel marks the pages clean, and the next sync of them "succeeds"."""
    fs = CrashFS()
    storage = open_log(fs)
    storage.write([write(entry(1))])
    fs.fail["datasync"] = errno.EIO
    with pytest.raises(StorageError):
        storage.write([write(entry(2))])
    restarted = fs.after_kill()
    given = recovered_state(open_log(restarted))
    assert len(given.entries) == 2, "still in the page cache"
    assert recovered_state(open_log(restarted.after_power_loss("lose_all"))) == given


def test_torn_write_is_trimmed_and_counted() -> None:
    fs = CrashFS()
    storage = open_log(fs)
    storage.write([write(entry(1))])
    fs.crash_at = fs.points + 2
    with pytest.raises(Ended):
        storage.write([write(entry(2, data=b"x" * 3_000))])
    torn = fs.after_power_loss("keep_all")
    torn.visible["0000000000000001.wal"].visible[5_700] ^= 1
    recovered = open_log(torn).recovered
    assert [each.index for each in recovered.entries] == [1]
    assert recovered.trimmed_bytes > 3_000
