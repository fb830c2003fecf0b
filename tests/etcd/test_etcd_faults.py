"""etcd's API while nodes and gateways are killed, without a quorum, at the end of a gateway, and when clients vanish."""

import json
import signal
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import grpc
import pytest

from tests.etcd.etcd_rig import Grpc, Json, b64, text_of, under
from tests.etcd.faults_history import KEYS, Client, Follower, History
from tests.etcd.faults_rig import (
    UNAVAILABLE,
    changes_of,
    connect,
    create,
    ending_of,
    posted,
    revision_of,
    running,
    unread,
    with_gateways,
)
from tests.etcd.frames import PREFACE
from tests.promises.promises_memory import MIB
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.measuring import figures, size
from tests.support.worker import Worker
from zraft import Client as Zraft
from zraft.simulation.checkers.linearizability import Verdict, culprit, judge

pytestmark = [pytest.mark.processes, pytest.mark.timeout(size(300, 1_200))]

ROUNDS = size(1, 8)
STOPPED = (UNAVAILABLE, "etcdserver: server stopped")
NO_LEADER = (UNAVAILABLE, "etcdserver: no leader")
ENCODINGS = (Grpc, Json)
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"
"""The answers of grpc.health.v1, encoded."""
HALF_A_BODY = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{"


@pytest.fixture(scope="module")
def clusters():
    with running(3) as made:
        yield made


@pytest.fixture
def rig(clusters):
    with with_gateways(clusters) as made:
        made.await_leader()
        yield made


def test_histories_are_linearizable_and_watches_resume_while_processes_are_killed(rig):
    """Each round kills the leader, a gateway, and then a follower with the next gateway."""
    limits = {"etcd.watch.NOTIFY_S": 0.01}
    gateways = [rig.gateway(node, limits=limits) for node in rig.nodes]
    addresses = [each.address for each in gateways]
    history, first = History(addresses), Json(addresses[0]).put("/before")
    followers = [Follower(addresses, encoding, first) for encoding in ENCODINGS]

    def goes_on():
        known = len(history.answered)
        eventually("calls are answered", lambda: len(history.answered) > known + 150)

    def kill_gateway(at):
        gateways[at].end(signal.SIGKILL)
        assert gateways[at].noise() == []
        goes_on()
        gateways[at] = rig.gateway(rig.nodes[at], port=gateways[at].port, limits=limits)

    with ExitStack() as watching:
        for follower in followers:
            watching.enter_context(Worker(follower.step))
        with ExitStack() as calling:
            for number in range(6):
                client = calling.enter_context(closing(Client(history, ENCODINGS[number % 2], number)))
                calling.enter_context(Worker(client.step))
            for turn in range(ROUNDS):
                goes_on()
                rig.kill(rig.await_leader().leader)
                kill_gateway(2 * turn % 3)
                leader = rig.await_leader().leader
                rig.kill(next(node for node in rig.nodes if node != leader))
                kill_gateway((2 * turn + 1) % 3)
            goes_on()
        last = Json(addresses[0]).put(KEYS[0], "last")
        eventually("the watches have all", lambda: all(min(each.reached) >= last for each in followers))

    for key, calls in history.calls.items():
        assert judge(calls) is Verdict.LEGAL, (key, culprit(calls))
    assert history.terms_that_went_back() == []
    assert len({each.term for each in history.answered}) > ROUNDS
    for follower in followers:
        of_all, of_first = follower.changes
        assert [revision for revision, _ in of_all] == [*range(first + 1, last + 1)]
        assert history.written <= set(of_all)
        assert of_first == [change for change in of_all if change[1] == KEYS[0]]
    counts = followers[0].counts + followers[1].counts
    assert counts["progress"] and counts["notifications"] and counts["streams"] > 2
    figures(
        "etcd: histories",
        f"{2 * ROUNDS} nodes and {2 * ROUNDS} gateways killed; {len(history.answered)} calls answered and"
        f" {history.unknown} unknown: linearizable; {last - first} revisions, each once in each watch: {dict(counts)}",
    )
    for gateway in gateways:
        gateway.end_quietly()


@pytest.mark.thorough
def test_progress_never_overtakes_an_event(rig):
    """Each revision changes the keys of all watches; half of these begin in the past."""
    gateway = rig.gateway(limits={"etcd.watch.NOTIFY_S": 0.01})
    caller, keys = rig.caller(Grpc, gateway), [b64(f"/progress/{number}") for number in range(8)]

    def write():
        body = {"success": [{"request_put": {"key": key, "value": b64("x" * 500)}} for key in keys]}
        return revision_of(caller.call("kv/txn", body))

    past = [write() for _ in range(30)]
    reached = [past[0] - 1, past[-1]] * (len(keys) // 2)
    requests = [
        create(key=key, start_revision=at + 1, progress_notify=True) for key, at in zip(keys, reached, strict=True)
    ]
    with ThreadPoolExecutor(3) as writers, caller.open("watch", *requests) as stream:
        for turn in range(30):
            writes = [writers.submit(write) for _ in range(6)]
            known = writes[turn % 6].result()
            stream.send({"progress_request": {}})
            while (answer := stream.next()).get("watch_id") != "-1":
                if "created" not in answer:
                    number = int(answer.get("watch_id", 0))
                    assert [at for at, _ in changes_of(answer)] == [
                        *range(reached[number] + 1, revision_of(answer) + 1)
                    ]
                    reached[number] = revision_of(answer)
            assert set(reached) == {revision_of(answer)} and revision_of(answer) >= known
            assert all(each.result() for each in writes)
    gateway.end_quietly()


def test_progress_is_not_told_to_a_watch_that_begins_later(rig):
    """Its client would resume before the revision that it has asked for."""
    gateway = rig.gateway(limits={"etcd.watch.NOTIFY_S": 0.01})
    caller = rig.caller(Grpc, gateway)
    now = caller.put("/later")
    with caller.watch(key=b64("/later"), start_revision=now + 3, progress_notify=True) as stream:
        stream.send({"progress_request": {}})
        stream.send(create(key=b64("/other"), progress_notify=True))
        assert "created" in stream.next()
        assert [stream.next().get("watch_id") for _ in range(5)] == ["1"] * 5
        revisions = [caller.put("/later") for _ in range(3)]
        while (answer := stream.next()).get("watch_id") == "1":
            pass
        assert changes_of(answer) == [(revisions[-1], "/later")]
    gateway.end_quietly()


def test_without_quorum_only_what_needs_a_leader_fails(rig):
    """The gateway's own node has led. Another gateway begins and ends in that time, with calls that wait."""
    own = rig.await_leader()
    others = [node for node in rig.nodes if node != own.leader]
    gateway, ended = rig.gateway(own.leader, timeout_s=2), rig.gateway(own.leader)
    callers, patient = [rig.caller(each, gateway) for each in ENCODINGS], rig.caller(Json, ended)
    key, lease = {"key": b64("/quorum")}, patient.lease()
    patient.put("/quorum", "before")
    plain = [rig.keep(caller.watch(**key)) for caller in callers]
    strict = [rig.keep(rig.caller(each, gateway, hasleader="true").watch(**key)) for each in ENCODINGS]
    patient.call("lock/lock", {"name": b64("/quorum-lock"), "lease": lease})
    waiting = [rig.keep(unread(patient, "lock/lock", {"name": b64("/quorum-lock")}))]
    eventually("a call waits for the lock", lambda: len(patient.keys("/quorum-lock/")) == 2)

    with ExitStack() as mending:
        for node in others:
            rig.clusters.control_line("stop", node)
            mending.callback(rig.clusters.control_line, "start", node)
        waiting += [rig.keep(unread(rig.caller(each, ended), "kv/put", {"key": b64("/lost")})) for each in ENCODINGS]
        calls = [("kv/range", key), ("kv/put", {"key": b64("/lost")}), ("lease/keepalive", {"ID": lease})]
        failing = [rig.keep(unread(caller, *call)) for caller in callers for call in calls]
        assert [ending_of(each) for each in strict] == [NO_LEADER] * 2
        timed_out = (UNAVAILABLE, "etcdserver: request timed out")
        assert [ending_of(each) for each in failing] == [timed_out, timed_out, NO_LEADER] * 2
        for caller in callers:
            assert caller.get("/quorum", serializable=True) == "before"
            status, members = caller.call("maintenance/status"), caller.call("cluster/member/list")
            assert status["errors"] == [NO_LEADER[1]] and "leader" not in status
            assert [each["name"] for each in members["members"]] == rig.nodes
            assert own.term <= int(status["header"]["raft_term"]) <= int(members["header"]["raft_term"])
        plain.append(rig.keep(callers[0].watch(**key)))
        ended.end_quietly()
        assert [ending_of(each) for each in waiting] == [STOPPED] * 3

    rig.await_leader()
    rig.wait_for(gateway)
    plain += [rig.keep(rig.caller(each, gateway, hasleader="true").watch(**key)) for each in ENCODINGS]
    revision = callers[0].put("/quorum", "after")
    assert [changes_of(each.next()) for each in plain] == [[(revision, "/quorum")]] * 5
    assert [caller.get("/quorum") for caller in callers] == ["after"] * 2
    gateway.end_quietly()


def test_without_quorum_a_fresh_gateway_refuses_hasleader_at_once_and_serves_watches(rig, prefix):
    """Its time limit is longer than that of the calls."""
    own = rig.await_leader().leader
    with Zraft(rig.config, timeout_s=PATIENCE_S) as client:
        before = client.kv.put(prefix, b"")
    with ExitStack() as mending:
        for node in {*rig.nodes} - {own}:
            rig.clusters.control_line("stop", node)
            mending.callback(rig.clusters.control_line, "start", node)
        gateway = rig.gateway(own, timeout_s=2 * PATIENCE_S)
        for strict in (rig.caller(each, gateway, hasleader="true") for each in ENCODINGS):
            for path, body in [("kv/put", {"key": b64(prefix)}), ("kv/range", under(prefix)), ("watch", create())]:
                assert strict.refusal(path, body) == NO_LEADER
        streams = [
            rig.keep(rig.caller(each, gateway).watch(key=b64(prefix), start_revision=before)) for each in ENCODINGS
        ]
        assert [changes_of(each.next()) for each in streams] == [[(before, prefix)]] * 2
    rig.wait_for(gateway)
    revision = rig.caller(Grpc, gateway, hasleader="true").put(prefix)
    assert [changes_of(each.next()) for each in streams] == [[(revision, prefix)]] * 2


def test_health_of_grpc_follows_the_node_and_the_quorum(rig):
    own = rig.await_leader().leader
    channel = rig.caller(Grpc, rig.gateway(own, timeout_s=2)).channel
    check, watch = (
        channel.unary_unary("/grpc.health.v1.Health/Check"),
        channel.unary_stream("/grpc.health.v1.Health/Watch"),
    )
    alive, ready = (watch(request, timeout=4 * PATIENCE_S) for request in (b"", b"\n\x06readyz"))
    assert next(alive) == next(ready) == SERVING
    with pytest.raises(grpc.RpcError, match="unknown service"):
        check(b"\n\x05other")
    with ExitStack() as mending:
        for node in sorted(rig.nodes, key=own.__eq__):
            assert check(b"") == SERVING
            rig.clusters.control_line("stop", node)
            mending.callback(rig.clusters.control_line, "start", node)
        assert next(alive) == next(ready) == NOT_SERVING
    assert next(alive) == next(ready) == SERVING


def test_keep_alive_watch_and_waiting_lock_outlast_the_leader(rig):
    before = rig.await_leader()
    gateway = rig.gateway(before.leader)
    callers = [rig.caller(each, gateway, hasleader="true") for each in ENCODINGS]
    caller, name = callers[0], {"name": b64("/outlast-lock")}
    lease = caller.lease(60)
    held = caller.call("lock/lock", {**name, "lease": lease})
    watches = [rig.keep(each.watch(**under("/outlast/"))) for each in callers]
    renewals = rig.keep(caller.open("lease/keepalive", {"ID": lease}))
    assert renewals.next()["TTL"] == "60"
    waiting = []
    for each in callers:
        waiting.append(rig.keep(unread(each, "lock/lock", name)))
        eventually("it stands in line", lambda: len(caller.keys("/outlast-lock/")) == 1 + len(waiting))

    rig.kill(before.leader)
    renewals.send({"ID": lease})
    revision = caller.put("/outlast/key")
    renewed = renewals.next()
    assert renewed["TTL"] == "60" and int(renewed["header"]["raft_term"]) > before.term
    assert [changes_of(each.next()) for each in watches] == [[(revision, "/outlast/key")]] * 2
    for each in waiting:
        released = revision_of(caller.call("lock/unlock", {"key": held["key"]}))
        held = next(each.answers)
        assert revision_of(held) >= released
    assert caller.keys("/outlast-lock/") == [text_of(held["key"])]
    gateway.end_quietly()


def begin_all(rig, caller, prefix):
    """Return a watch, an observer, and calls that wait for a lock and an election, once they all wait."""
    name = {"name": b64(f"{prefix}line")}
    caller.call("election/campaign", {**name, "lease": caller.lease()})
    streams = [unread(caller, "watch", create(key=b64(prefix))), unread(caller, "election/observe", name)]
    for each in streams:
        next(each.answers)
    streams += [unread(caller, path, name) for path in ("lock/lock", "election/campaign")]
    eventually("they stand in line", lambda: len(caller.keys(f"{prefix}line/")) == 3)
    return [*map(rig.keep, streams)]


def stop_reading(rig, gateway, prefix):
    """Return a watch in each encoding, for which the gateway has more than the sockets take."""
    streams = [unread(rig.caller(each, gateway), "watch", create(key=b64(prefix))) for each in ENCODINGS]
    for each in streams:
        next(each.answers)
    caller = rig.caller(Grpc, gateway)
    with caller.watch(key=b64(prefix)) as reader:
        for _ in range(20):
            caller.put(prefix, "x" * MIB)
            reader.events(1)
    return [*map(rig.keep, streams)]


def test_sigterm_ends_streams_and_waiting_calls_with_unavailable(rig):
    """They all end before the gateway would cut anything off, and the calls leave their lines."""
    gateway = rig.gateway(limits={"server.ENDING_S": 600})
    callers = [rig.caller(each, gateway) for each in ENCODINGS]
    streams = [each for at, caller in enumerate(callers) for each in begin_all(rig, caller, f"/sigterm/{at}/")]
    renewals = rig.keep(callers[0].open("lease/keepalive", {"ID": callers[0].lease()}))
    renewals.next()
    with ThreadPoolExecutor(1) as threads:
        endings = threads.map(ending_of, [*streams, renewals])
        gateway.end_quietly()
        assert [*endings] == [STOPPED] * 9
    with Zraft(rig.config) as client:
        assert len(client.kv.list("/sigterm/")) == 2


def test_stream_whose_request_is_completed_after_sigterm_is_refused(rig):
    gateway = rig.gateway(limits={"server.ENDING_S": 600})
    late = rig.keep(connect(gateway.address))
    late.sendall(b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{")
    with Json(gateway.address).watch(key=b64("/late")) as early:
        gateway.process.terminate()
        assert ending_of(early) == STOPPED
    late.sendall(b"}")
    assert late.recv(1_024).startswith(b"HTTP/1.1 503 ")
    assert gateway.process.wait(PATIENCE_S) == 0 and gateway.noise() == []


def test_sigterm_does_not_wait_for_clients_that_are_stuck(rig):
    gateway = rig.gateway()
    stuck = stop_reading(rig, gateway, "/stuck")
    for first in (b"", PREFACE[:5], PREFACE, HALF_A_BODY):
        rig.keep(connect(gateway.address)).sendall(first)
    rig.wait_for(gateway)
    gateway.end_quietly()
    assert ending_of(stuck[0])[0] == UNAVAILABLE


@pytest.mark.thorough
def test_clients_that_vanish_leave_no_trace(rig):
    """Not in the log, not in a line, and no connection."""
    gateway = rig.gateway()
    caller = Json(gateway.address)
    with closing(Grpc(gateway.address)) as first, first.watch(key=b64("/vanish")) as stream:
        first.put("/vanish")
        stream.events(1)
    descriptors = gateway.descriptors + 11  # A watch that lags may start the one thread that catches up.
    with with_gateways(rig.clusters) as short:
        for at, encoding in enumerate(ENCODINGS):
            for stream in begin_all(short, short.caller(encoding, gateway), f"/vanish/{at}/cancelled/"):
                stream.close()
            begin_all(short, short.caller(encoding, gateway), f"/vanish/{at}/closed/")
        stop_reading(short, gateway, "/vanish")
        hasty = short.caller(Grpc, gateway)
        for turn in range(60):
            path, body = [
                ("kv/put", {"key": b64("/vanish")}),
                ("watch", create(key=b64("/vanish"), start_revision=1)),
                ("lease/keepalive", {"ID": 1}),
                ("lock/lock", {"name": b64("/vanish/0/closed/line")}),
                ("maintenance/snapshot", {}),
            ][turn % 5]
            hasty.start(path, iter([body]), turn / 4_000).exception()  # Its time ends in any state of the call.
            reset(posted(gateway.address, path, json.dumps(body)))
        for begun in (b"", PREFACE[:5], PREFACE, PREFACE + b"no frame of HTTP/2", HALF_A_BODY):
            for close in (reset, socket.socket.close):
                end = connect(gateway.address)
                end.sendall(begun)
                close(end)
    eventually("only the leaders are left in the lines", lambda: len(caller.keys("/vanish/")) == 4)
    eventually("only the listener is left", lambda: gateway.tcp_sockets == 1)
    eventually("its files are closed", lambda: gateway.descriptors <= descriptors)
    gateway.end_quietly()


def reset(end):
    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    end.close()
