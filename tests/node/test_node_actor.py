"""The rules of the event loop, with stand-ins for all collaborators.

Most cases are defects that other loops have had: Zeebe 5022, etcd 7312, toydb 22, pycyphal 245 and libzmq 1255.
"""

from math import inf
from operator import attrgetter
from unittest.mock import Mock

import pytest

from zraft.node.actor import Actor

NOW = 1_000.0
TIMED = ["replica", "housekeeping", "stop", "scripts", "clients.reads", "clients.release_link"]


@pytest.fixture
def node():
    """Return the collaborators of an idle node; `mock_calls` has the calls of all, in order."""
    node = Mock()
    node.guard.has_reports = False
    for name in TIMED:
        attrgetter(name)(node).deadline = inf
    node.housekeeping.deadline, node.replica.busy = NOW + 500, False
    node.clock.now_ms.return_value = NOW
    node.guard.receive.return_value = []
    node.transport.receive_peers.side_effect = lambda count_max: [("n2", "heartbeat", "", 0)] * count_max
    return node


def turn(node, *ready):
    """Run one turn in which the poller finds `ready`; return the names of the calls."""
    node.transport.poller.poll.return_value = {*ready}
    node.stop.finished.side_effect = [False, True]
    Actor(*(getattr(node, name) for name in Actor.__struct_fields__)).run()
    return [name for name, *_ in node.mock_calls]


def test_peers_come_before_a_flood_of_clients_and_both_before_the_step(node):
    calls = turn(node, node.transport.clients, node.transport.peers_in)
    order = ["replica.tick", "replica.receive", "clients.serve", "replica.turn", "guard.flush"]
    assert sorted(order, key=calls.index) == order
    assert calls.count("replica.receive") == node.clients.serve.call_args.args[1] < 1_000


def test_timers_run_while_the_disk_does_not_answer(node):
    calls = turn(node)
    assert {"replica.tick", "replica.turn", "housekeeping.turn"} <= {*calls}
    assert not [name for name in calls if "disk" in name]


def test_long_work_neither_sleeps_nor_holds_up_peers_and_disk(node):
    node.replica.busy = True
    calls = turn(node, node.transport.peers_in, node.disk)
    node.transport.poller.poll.assert_called_once_with(0)
    assert {"disk.give_way", "replica.disk_done", "replica.receive", "replica.turn"} <= {*calls}


@pytest.mark.parametrize("name", TIMED)
def test_missed_deadline_is_no_negative_timeout_which_would_wait_for_ever(node, name):
    attrgetter(name)(node).deadline = NOW - 7
    turn(node)
    node.transport.poller.poll.assert_called_once_with(0)


def test_deadline_within_a_millisecond_causes_no_busy_loop(node):
    node.replica.deadline = NOW + 0.2
    turn(node)
    node.transport.poller.poll.assert_called_once_with(1)


@pytest.mark.parametrize(
    ("reports", "slept_ms", "steps"), [([], 1, False), ([], 500, True), ([{"kind": "ended"}], 1, True)]
)
def test_answer_of_the_guard_causes_a_step_only_with_a_report_or_at_a_deadline(node, reports, slept_ms, steps):
    node.guard.receive.return_value = reports
    node.clock.now_ms.side_effect = [NOW, NOW + slept_ms]
    assert ("replica.turn" in turn(node, node.guard)) == steps
