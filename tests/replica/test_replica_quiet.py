"""Quiet turns are only a shortcut: the same histories with and without it give the same answers at the same times."""

from random import Random

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_watches import ALL, watch
from zraft.machines.kv.commands import Get, Grant, Transaction, Watch, Write
from zraft.raft.messages import AppendEntries, Heartbeat, TimeoutNow
from zraft.raft.types import EntryId
from zraft.replica import quiet
from zraft.replica.quiet import QuietTurns
from zraft.wire.requests import Commands, HooksPause, TransferRequest, VerifyRequest

STEPS = 40


class TimedCluster(VirtualCluster):
    """Records when each client gets its answer."""

    def __init__(self, seed):
        super().__init__(seed=seed, script_lease=True, compare_every_ms=1_000, snapshot_bytes=2_000)
        self.timed = []

    def take_answer(self, frames):
        super().take_answer(frames)
        self.timed.append((self.now, b"".join(frames)))


def act(cluster, random, session, step):
    """Do one thing, at the leader or at any node."""
    anyone = cluster[random.choice(cluster.ids)]
    leader = next((each for each in cluster.running if each.replica.raft.is_established), anyone)
    match random.choice(("put", "put", "get", "get", "watch", "lease", "verify", "transfer", "pause", "cut")):
        case "put":
            cluster.put(leader, session, b"key%d" % step)
        case "get":
            cluster.read(anyone, Get(b"key%d" % random.randrange(step + 1)))
        case "watch":
            watch(cluster, anyone, Watch(0, ALL), client=b"watcher%d" % step)
        case "lease":
            write = Transaction([], [Write(b"leased%d" % step, b"", step + 1)], [])
            cluster.ask(leader, Commands(0), cluster.batch(session, Grant(step + 1, 2), write))
        case "verify":
            cluster.ask(leader, VerifyRequest(0, 0, 2_000))
        case "transfer":
            cluster.ask(leader, TransferRequest(0, None))
        case "pause":
            cluster.ask(leader, HooksPause(0, random.random() < 0.5))
        case "cut":
            cluster.heal() if cluster.cut else cluster.isolate(anyone.id)


def history(seed):
    """Return all that clients, guards and state machines have seen in the history of a seed."""
    cluster, random = TimedCluster(seed).start(), Random(seed)
    session = cluster.open_session(cluster.settled())
    for step in range(STEPS):
        act(cluster, random, session, step)
        cluster.run(random.uniform(0, 700))
    nodes = cluster.nodes.values()
    runs = [[(each["event"], each["env"]) for each in node.guard.orders if each["kind"] == "run"] for node in nodes]
    applied = [[effect for effect in node.effects if effect[0] == "apply"] for node in nodes]
    return cluster.timed, runs, applied


def plain_history(seed, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(quiet, "QUIET_MS_MAX", 0)
        return history(seed)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(each, marks=pytest.mark.long) for each in range(2, 12))])
def test_quiet_turns_change_nothing(seed, monkeypatch):
    turns, begin_turn = [], QuietTurns.begin_turn
    monkeypatch.setattr(QuietTurns, "begin_turn", lambda *given: turns.append(begin_turn(*given)) or turns[-1])
    found = history(seed)
    assert sum(turns) > len(turns) / 2 and len(found[0]) > STEPS / 2
    assert found == plain_history(seed, monkeypatch)


@pytest.mark.medium
def test_forgotten_reset_is_found(monkeypatch):
    monkeypatch.setattr(QuietTurns, "requested", lambda *given: None)
    assert any(history(seed) != plain_history(seed, monkeypatch) for seed in range(12))


@pytest.mark.parametrize(
    ("message", "is_watched", "stays_quiet"),
    [
        (Heartbeat(1, 0, 1), True, True),
        (AppendEntries(1, EntryId(0, 0), 0, []), False, True),
        (AppendEntries(1, EntryId(0, 0), 0, []), True, False),
        (TimeoutNow(1), False, False),
    ],
)
def test_only_routine_messages_keep_turns_quiet(message, is_watched, stays_quiet):
    turns = QuietTurns()
    assert not turns.begin_turn(0)
    turns.received(message, is_watched=is_watched)
    assert turns.begin_turn(1) is stays_quiet
