"""When a stalled connection to a peer is replaced."""

from unittest.mock import create_autospec

import pytest

from zraft.node.network import heartbeats
from zraft.wire.link import ConnectionWatch, Traffic


@pytest.mark.parametrize(
    ("stalls_at_s", "heartbeats_pass", "delays"),
    [(0.5, True, [True, False]), (0.5, False, []), (6, True, [])],
    ids=["long packets are dropped", "a second blip", "a later fault"],
)
def test_only_a_replacement_that_stalls_alone_gets_the_long_limit(monkeypatch, stalls_at_s, heartbeats_pass, delays):
    first, second = (create_autospec(ConnectionWatch, instance=True, socket=None) for _ in range(2))
    lane = heartbeats.HeartbeatLane(second, first, patience_s=1)
    monkeypatch.setattr(heartbeats, "time", clock := create_autospec(heartbeats.time))
    for tenth in range(100):
        stalled_s = tenth / 10 - stalls_at_s
        clock.monotonic.return_value, first.take_reports.return_value = 100 + tenth / 10, tenth == 0
        first.traffic.return_value = Traffic(packets_in_flight=0 < stalled_s < 2, bytes_delivered=90)
        second.traffic.return_value = Traffic(since_acknowledgement_ms=100 if heartbeats_pass else 1_000 * stalled_s)
        lane.look()
    assert [call.args[0] for call in first.delay_replacement.call_args_list] == delays
