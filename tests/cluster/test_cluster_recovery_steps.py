"""A few quick recoveries. The long tests are in `test_cluster_recovery`."""

from contextlib import closing

import pytest

from tests.support.stopped_nodes import StoppedNodes, log
from zraft.cluster import recovery
from zraft.storage.snapshots import DIRECTORY, file_name


@pytest.mark.parametrize("has_newer_snapshot", [False, True])
def test_recovery_leaps_from_the_end_of_log_or_snapshot(stopped: StoppedNodes, has_newer_snapshot: bool) -> None:
    stopped.begin("n1", log(6), term=4)
    last = log(9 if has_newer_snapshot else 6)[-1].id
    if has_newer_snapshot:
        (stopped.data("n1") / DIRECTORY).mkdir(exist_ok=True)
        stopped.save(log(9)).rename(stopped.data("n1") / DIRECTORY / file_name(last))
    (survivor,) = recovery.find(stopped.config, lambda line: None)
    with closing(survivor.fs):
        assert (survivor.disk_id, survivor.term, survivor.last) == ("1" * 32, 4, last)
        assert survivor.entries == ([] if has_newer_snapshot else log(6))
        recovered = recovery.recover(stopped.config, recovery.plan(stopped.config, [survivor]), {})
    assert recovered.snapshot.last.term == recovered.snapshot.last.index > last.index
    assert recovered.snapshot.membership.voters == ("n1",)
