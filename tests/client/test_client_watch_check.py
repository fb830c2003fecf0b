"""Which answers make the watches of a client end, because their cluster has begun anew."""

from types import SimpleNamespace

import pytest

from zraft.client.watches import revision_call
from zraft.client.watching import watch_check
from zraft.client.watching.watch_check import ClusterCheck
from zraft.errors import Unavailable
from zraft.wire.requests import Header, Outcome, Reply


@pytest.mark.parametrize(
    ("header", "ends"),
    [(Header(7, 3), False), (Header(9, 4), False), (None, False), (Header(6, 3), True), (Header(9, 2), True)],
)
def test_only_a_linearizable_read_that_goes_back_ends_watches(monkeypatch, header: Header | None, ends: bool) -> None:
    monkeypatch.setattr(watch_check, "AGAIN_S", 0.0)
    calls, reasons = [], []
    connection = SimpleNamespace(header=None, topology=None, submit=lambda call: calls.append(call) or call)
    check = ClusterCheck(connection, revision_call, reasons.append)
    for seen in (Header(7, 3), Header(2, 1)):  # The second comes from a node that is behind.
        check.answered(Reply(1, Outcome.DONE, header=seen))
    check.advance()
    assert not calls and not reasons
    check.is_needed = True
    check.advance()
    calls[0].set_exception(Unavailable("no leader"))
    check.advance()
    check.answered(Reply(2, Outcome.DONE, header=Header(20, 5)))  # After the read began, so that may be older.
    calls[1].header = header
    calls[1].set_result(0)
    assert bool(reasons) is ends
