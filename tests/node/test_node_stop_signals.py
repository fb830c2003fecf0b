"""Which repeated stop signals make a node hurry."""

import signal
from contextlib import closing
from types import SimpleNamespace

import pytest

from zraft import signals
from zraft.node.clean_stop import stop_signals
from zraft.signals import SAME_SIGNAL_MS, StopSignals


@pytest.fixture
def send(monkeypatch):
    """Return a function that signals this process at a given time."""

    def send_at(at_ms, number=signal.SIGTERM):
        monkeypatch.setattr(signals, "time", SimpleNamespace(monotonic=lambda: 1_000 + at_ms / 1_000))
        signal.raise_signal(number)

    return send_at


@pytest.mark.parametrize(
    ("is_supervised", "times_ms", "hurries"),
    [
        (False, [0, SAME_SIGNAL_MS - 1], False),
        (False, [0, SAME_SIGNAL_MS + 1], True),
        (False, [0, 200, 400], True),
        (True, [0, 1, 9_000], False),
    ],
)
def test_only_a_deliberate_second_signal_hurries_a_node(send, is_supervised, times_ms, hurries):
    with closing(stop_signals(is_supervised=is_supervised)) as caught:
        caught.catch()
        for at_ms in times_ms:
            send(at_ms)
        assert caught.numbers[0] == signal.SIGTERM
        assert caught.wanted() == hurries


def test_different_signals_at_once_count_as_one(send):
    """At a shutdown, systemd sends SIGTERM and then SIGHUP to the processes of a login session."""
    with closing(stop_signals(is_supervised=False)) as caught:
        caught.catch([signal.SIGHUP])
        send(0)
        send(1, signal.SIGHUP)
        assert caught.numbers == [signal.SIGTERM]


def test_commands_count_every_signal(send):
    with closing(StopSignals()) as caught:
        caught.catch()
        send(0)
        send(0)
        assert caught.wanted()
