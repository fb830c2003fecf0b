"""How a node that was told to stop waits for a job with a stop grace."""

from signal import SIGTERM
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zraft.node.clean_stop import EXTEND_EVERY_MS, CleanStop
from zraft.node.reporting import service_manager
from zraft.signals import CLUSTER_STOPS_MS


class Node:
    def __init__(self, *, is_supervised=False):
        self.now = 0
        self.has_job = True
        self.signals = SimpleNamespace(numbers=[SIGTERM], alone=False, cluster_stops=False)
        self.guard = Mock(closed=None)
        self.replica = Mock()
        self.replica.placement.finish_before_shutdown = lambda: self.has_job
        self.stop = CleanStop(
            self.signals,
            self.guard,
            self.replica,
            publisher=Mock(),
            clock=SimpleNamespace(now_ms=lambda: self.now),
            patience_ms=1_000,
            scripts_ms=lambda: 4_000,
            is_supervised=is_supervised,
        )

    def waits(self, after_ms=0):
        self.now += after_ms
        return not self.stop.finished()


def test_job_finishes_before_the_transfer():
    node = Node()
    assert node.waits() and node.waits(200_000)
    assert not node.replica.transfer_leadership.called
    node.has_job = False
    assert not node.waits()
    assert node.replica.transfer_leadership.called


def test_second_signal_ends_the_wait():
    node = Node()
    assert node.waits()
    node.signals.numbers.append(SIGTERM)
    assert not node.waits()


def test_lost_data_ends_the_wait():
    node = Node()
    assert node.waits()
    node.stop.note_lost_data("the lock was removed")
    assert not node.waits()


def test_lost_guard_ends_the_wait():
    node = Node()
    assert node.waits()
    node.guard.closed = "the guard exited"
    assert not node.waits()


@pytest.mark.parametrize("is_supervised", [False, True])
def test_only_a_supervisor_can_bar_the_job(is_supervised):
    """A signal to a whole systemd unit may be meant for the job."""
    node = Node(is_supervised=is_supervised)
    node.signals.numbers.clear()
    node.signals.alone = True
    assert node.waits()
    assert not node.replica.placement.expect_cluster_stop.called, "SIGUSR1 must stay harmless"
    node.signals.cluster_stops = True
    assert node.waits()
    assert node.replica.placement.expect_cluster_stop.called == is_supervised


def test_bar_lapses_unless_it_is_repeated():
    node = Node(is_supervised=True)
    node.signals.numbers.clear()
    forget = node.replica.placement.forget_cluster_stop
    for _ in range(3):
        node.signals.cluster_stops = True
        assert node.waits() and node.waits(CLUSTER_STOPS_MS - 1)
    assert not forget.called
    assert node.waits(1) and node.waits(CLUSTER_STOPS_MS)
    assert forget.call_count == 1


def test_systemd_is_asked_for_more_time_repeatedly(monkeypatch):
    sent = []
    monkeypatch.setattr(service_manager, "notify", sent.append)
    node = Node()
    assert node.waits() and node.waits(1) and node.waits(EXTEND_EVERY_MS)
    assert sent == ["STOPPING=1\nEXTEND_TIMEOUT_USEC=15000000"] * 2
