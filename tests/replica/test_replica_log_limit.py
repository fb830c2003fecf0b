"""The limit of the log while a state machine cannot write its snapshot."""

import pytest

from zraft.machines.state import Machines
from zraft.replica.log_limit import BYTES_MIN, PERIODS, LogLimit
from zraft.storage.write_queue import Unsaved


@pytest.mark.parametrize(("period", "bytes_max"), [(1, BYTES_MIN), (BYTES_MIN, PERIODS * BYTES_MIN)])
def test_limit_grows_with_the_period(period: int, bytes_max: int) -> None:
    machines = Machines({})
    limit = LogLimit(machines)
    limit.failed(Unsaved("it has raised", "own"), period)
    machines.log_bytes += bytes_max - 1
    assert not limit.is_reached
    machines.log_bytes += 1
    assert limit.is_reached
