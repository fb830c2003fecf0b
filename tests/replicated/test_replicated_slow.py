"""Slow methods: how a node times them, and what it tells its supervisor."""

import os
import signal
from math import inf

import pytest

from tests.replicated.mistaken import Counts, Tags, place
from zraft.config import Config, Node
from zraft.config.schema import Election, Supervisor
from zraft.errors import InvalidRequest
from zraft.machines.registry import describer
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.state import Machines
from zraft.machines.user.call_timer import COMMAND, QUERY
from zraft.node.reporting import slow_calls
from zraft.node.reporting.slow_queries import PAUSE_MS_MIN, SlowQueries
from zraft.system import call_record
from zraft.system.call_record import CallState
from zraft.wire.requests import Answer


@pytest.fixture
def record(monkeypatch):
    fd = call_record.create()
    monkeypatch.setenv(call_record.VARIABLE, str(os.dup(fd)))
    yield fd
    os.close(fd)


@pytest.fixture
def peers():
    return []


@pytest.fixture
def watched(peers, monkeypatch, record):
    """Yield the watch and the machines of a node for which 50 ms are long, and 500 ms too long for a query."""
    monkeypatch.setattr(slow_calls, "QUERY_MS_MIN", 0)
    monkeypatch.setattr(slow_calls, "LOOK_EVERY_S", 0.02)
    mounted = {"tags": Tags(), "counts": Adapter(Counts)}
    config = Config(
        nodes=(Node("n1", "p", "c", "e"),),
        machines=dict.fromkeys(mounted, ""),
        election=Election(timeout_lower_ms=100, timeout_upper_ms=100),
        supervisor=Supervisor(hung_after_ms=500),
    )
    handlers = {number: signal.getsignal(number) for number in (signal.SIGURG, signal.SIGCONT)}
    watch = slow_calls.SlowCalls(
        config,
        mounted,
        {name: describer(each) for name, each in mounted.items()},
        lambda: bool(peers),
        call_record.inherited_descriptor(),
    )
    machines = Machines(mounted, watch=watch)
    machines.own.replace(machines.own.offered)
    yield watch, machines
    watch.close()
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.fixture
def now(monkeypatch):
    clock = [1_000.0]
    monkeypatch.setattr(slow_calls, "boot_ms", lambda: clock[0])
    return clock


def test_endless_query_is_interrupted_and_then_refused(watched, peers):
    _, machines = watched
    peers.append("n2")
    answer = machines.query("tags", b"100")
    assert answer[0] == Answer.INVALID
    assert f"interrupted after 0.5 s in the state machine tags ({place('sleeps')})" in answer.decode()
    assert b"this node refuses it for 30 s more" in machines.query("tags", b"100")
    assert machines.query("tags", b"")[0] == Answer.DONE


def test_only_node_goes_on_answering_a_slow_query(watched):
    watch, machines = watched
    query = Adapter(Counts).interface.methods["nap"].encode((0.11,), {})
    assert [machines.query("counts", query)[0] for _ in range(2)] == [Answer.DONE] * 2
    (warning,) = watch.warnings()
    assert warning.startswith("the state machine counts took ") and "for the query nap(seconds=0.11)" in warning


def test_long_command_is_recorded_and_named_for_a_while(now, watched, record):
    watch, _ = watched
    watch.begin("tags", COMMAND, b"red")
    assert call_record.read(record) == CallState(1_000, inf, 0, "tags")
    now[0] += 2_500
    watch.end()
    watch.begin("tags", QUERY, b"")
    assert call_record.read(record) == CallState(3_500, 4_500, 3_500, "tags")
    now[0] += 49
    watch.end()
    watch.begin("catalog", COMMAND, b"")
    assert call_record.read(record) == CallState(ended_ms=3_500)
    assert [each.partition(";")[0] for each in watch.warnings()] == [
        "the state machine tags took 2.5 s for the command tag red"
    ]
    now[0] += slow_calls.SHOWN_MS
    assert not watch.warnings()


def test_commands_follow_at_once_for_a_moment_and_the_long_one_is_named(now, watched):
    watch, _ = watched
    watch.begin("tags", COMMAND, b"short")
    assert watch.goes_on(b"long")
    now[0] += slow_calls.RUN_MS
    assert not watch.goes_on(b"later")
    now[0] += 1_000
    watch.end()
    assert "1.0 s for the command tag long;" in watch.warnings()[0]


def test_call_is_not_blamed_for_a_stop_of_the_process(now, watched):
    watch, _ = watched
    watch.begin("tags", COMMAND, b"")
    now[0] += 5_000
    signal.raise_signal(signal.SIGCONT)
    watch.end()
    assert not watch.warnings()


def test_slow_queries_with_varying_arguments_are_refused_together():
    queries = SlowQueries(1_000)

    def refused(now_ms):
        for query in (b"list 1", b"list 10", b"list 3", b"count"):
            try:
                queries.check("own", query, now_ms)
            except InvalidRequest:
                yield query

    queries.note("own", b"count", 999, 1_000)
    queries.note("own", b"list 1", 1_000, 2_000)
    assert list(refused(2_000)) == [b"list 1"]
    queries.note("own", b"list 2", 5_000, 8_000)
    queries.check("other", b"list 1", 8_000)
    assert list(refused(8_000 + PAUSE_MS_MIN)) == [b"list 1", b"list 10", b"list 3"]
    assert not list(refused(58_000))
    queries.note("own", b"count", 1_000, 60_000)
    assert list(refused(60_000)) == [b"count"]


def test_long_restore_is_recorded(now, watched, record, monkeypatch):
    def restore(self, chunks):
        now[0] += 90_000
        list(chunks)

    watch, machines = watched
    monkeypatch.setattr(Tags, "restore", restore)
    machines.restore(machines.snapshot())
    assert call_record.read(record).ended_ms == 91_000
    assert watch.warnings()[0].startswith("the state machine tags took 90.0 s for a restore")
