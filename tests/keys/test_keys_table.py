"""Every kind of request, command and query, with every kind of key, against real nodes. A new kind needs a row here."""

import itertools
from typing import Any, NamedTuple, get_args

import pytest
import zmq

from tests.keys.keyed_cluster import KeyedCluster, call
from tests.support.awaiting import eventually
from zraft.keys import Keyring, new_pair
from zraft.machines import feature_level
from zraft.machines.catalog import commands as catalog
from zraft.machines.escort import commands as escort
from zraft.machines.history import commands as history
from zraft.machines.keys import commands as keys
from zraft.machines.keys import rights
from zraft.machines.kv import commands as kv
from zraft.machines.registry import builtin_machines
from zraft.raft.types import Endpoints
from zraft.wire import handshakes, requests, sockets
from zraft.wire.codec import REQUEST_KINDS
from zraft.wire.link import Channel
from zraft.wire.requests import Answer, Batch, Commands, From, Outcome, Queries, Reply

pytestmark = pytest.mark.processes

# The keys that may send a row. One with a slash has the prefix ``in/``.
ADMIN = {"admin"}
WRITE = ADMIN | {"write"}
READ = WRITE | {"read"}
MONITOR = READ | {"monitor"}
WRITE_INSIDE = WRITE | {"write/", "admin/"}
READ_INSIDE = READ | WRITE_INSIDE | {"read/"}
KEYS = MONITOR | READ_INSIDE | {"monitor/"}
TOKEN = {"join"}


class Row(NamedTuple):
    allowed: set[str]
    request: Any
    machine: str = ""
    """For commands and queries, which take the place of `request`."""
    is_command: bool = False


def command(allowed: set[str], sent: Any, machine: str = "kv") -> Row:
    return Row(allowed, sent, machine, is_command=True)


def store_rows(prefix: bytes, readers: set[str], writers: set[str]) -> list[Row]:
    key, end = prefix + b"k", kv.end_of_prefix(prefix)
    condition = kv.Condition(key, kv.Field.VERSION, kv.Relation.EQUAL, 0)
    steps = (kv.Range(prefix, end), kv.Write(key), kv.Remove(prefix, end))
    return [
        *(Row(readers, query, "kv") for query in (kv.Get(key), kv.List(prefix), kv.Range(prefix, end))),
        Row(readers, kv.Range(kv.once_key(prefix), kv.end_of_prefix(kv.once_key(prefix))), "kv"),
        Row(readers, kv.Watch(1, [(b"in/", b"in/a"), (key, end)]), kv.CHANGES),
        *(command(writers, each) for each in (kv.Put(key, b""), kv.Delete(key), kv.CompareAndSet(key, None, b""))),
        command(writers, kv.Transaction([condition], [], [])),
        *(command(writers, each) for each in (kv.Increment(key, 1, 0), kv.TimeLeft(key))),
        *(command(writers, kv.Expiring(60_000, kv.Put(each, b""))) for each in (key, kv.once_key(key))),
        *(command(writers, kv.Transaction([], [], [kv.Transaction([], [step], [])])) for step in steps),
    ]


def placeholder(kind: type) -> bytes:
    """Return a command or query with nothing but its tag. A machine that gets it refuses it, or does no harm."""
    return kv.encode([kind.__struct_config__.tag])


def machine_rows(module: Any, readers: set[str], writers: set[str]) -> list[Row]:
    """Return a row for each command and query of a machine."""
    queries = get_args(module.Query) or [module.Query]
    commands = [*map(placeholder, get_args(getattr(module, "Command", None)))] or [b""]
    rows = [Row(readers, placeholder(kind), module.MACHINE) for kind in queries]
    return rows + [command(writers, each, module.MACHINE) for each in commands]


LEASE = 77
"""Of the secret."""
ROWS = [
    Row(KEYS | TOKEN, requests.Hello(0)),
    Row(KEYS, requests.StatusRequest(0)),
    Row(MONITOR, requests.StatusRequest(0, log=5)),
    Row(KEYS, requests.MembersRequest(0)),
    Row(KEYS, requests.CountersRequest(0)),
    Row(MONITOR, requests.RecentEvents(0, 5)),
    Row(MONITOR, requests.PastEvents(0)),
    Row(KEYS, Queries(0, "kv", [], From.ANY)),
    Row(WRITE_INSIDE, requests.OpenSession(0)),
    Row(WRITE_INSIDE, requests.CloseSession(0, 1)),
    Row(ADMIN, requests.TransferRequest(0, "nobody")),
    Row(ADMIN, requests.DrainRequest(0, "nobody", True)),
    Row(ADMIN, requests.HooksRestart(0)),
    Row(ADMIN, requests.JobStopRequest(0, is_stopped=False)),
    Row(ADMIN, requests.JobStopQuery(0)),
    Row(ADMIN, requests.AssumeStopped(0, "n1")),
    Row(ADMIN, requests.CleanUp(0)),
    Row(ADMIN, requests.JobReload(0, "")),
    Row(ADMIN, requests.QuorumEnds(0)),
    Row(ADMIN, requests.MembershipChange(0)),
    Row(ADMIN | TOKEN, requests.JoinRequest(0, ("new",), Endpoints("", "", ""))),
    Row(ADMIN, requests.HooksPause(0, paused=False)),
    Row(ADMIN, requests.BackupRequest(0, 1)),
    Row(ADMIN, requests.VerifyRequest(0, 0, 1_000)),
    Row(ADMIN, requests.LinkFaults(0)),
    *store_rows(b"in/", READ_INSIDE, WRITE_INSIDE),
    *store_rows(b"out/", READ, WRITE),
    Row(READ, kv.List(b""), "kv"),
    Row(READ, kv.Range(kv.once_key(b"in/"), kv.once_key(b"out/")), "kv"),
    Row(READ, kv.Range(b"in/", b""), "kv"),
    Row(READ, kv.Range(b"in/", b"in1", count_only=True), "kv"),
    Row(READ_INSIDE, kv.REVISION, "kv"),
    Row(READ_INSIDE, kv.ListLeases(), "kv"),
    Row(READ_INSIDE, kv.KeepAlive([LEASE], renews=False), kv.LEASE_TIMES),
    Row(WRITE, kv.KeepAlive([LEASE]), kv.LEASE_TIMES),
    command(WRITE_INSIDE, kv.Grant(LEASE, 600)),
    command(WRITE, kv.Transaction([], [kv.Write(b"in/k", lease=LEASE)], [])),
    command(WRITE, kv.Revoke(LEASE)),
    *(
        command(ADMIN, each)
        for each in (kv.Compact(1), kv.SetLimits(1, 1), kv.SetHistoryLimit(1), kv.SetQuota(1), kv.Sweep(), kv.Expire())
    ),
    *machine_rows(catalog, READ, WRITE),
    *machine_rows(escort, MONITOR, WRITE),
    *machine_rows(history, MONITOR, ADMIN),
    *machine_rows(keys, ADMIN, ADMIN),
    Row(READ, b"", "own"),
    command(WRITE, b"", "own"),
]
_sequences = itertools.count(1)


def message(row: Row, session: int) -> tuple[Any, bytes | None]:
    if not row.machine:
        return row.request, None
    encoded = row.request if isinstance(row.request, bytes) else kv.encode(row.request)
    if row.is_command:
        return Commands(0), kv.encode(Batch(session, next(_sequences), row.machine, [encoded]))
    return Queries(0, row.machine, [encoded]), None


def is_denied(row: Row, reply: Reply) -> bool:
    if reply.outcome == Outcome.DENIED:
        assert reply.result in (None, b"in/") and reply.header is None and reply.message
        return True
    if row.machine and row.machine != "own":
        assert reply.outcome == Outcome.DONE, (row, reply)
        return reply.result[0][0] == Answer.DENIED
    return False


def session_of(channel: Channel) -> int:
    """Return a session of the channel's key, or a number that is none if it may not have one."""
    opened = call(channel, requests.OpenSession(0))
    return opened.result if opened.outcome == Outcome.DONE else 1


def test_each_kind_has_a_row_here_and_in_the_product() -> None:
    assert {type(message(row, 1)[0]) for row in ROWS} == {*REQUEST_KINDS.values()} == rights.REQUESTS.keys()
    of_store = {*get_args(kv.Command), *get_args(kv.Query)}
    assert {type(row.request) for row in ROWS if row.machine == "kv"} == of_store == rights.STORE.keys()
    machines = builtin_machines(key_bytes_max=1, value_bytes_max=1).keys()
    assert {row.machine for row in ROWS if row.is_command} - {"own"} == machines == rights.COMMANDS.keys()
    asked = {row.machine for row in ROWS if not row.is_command} - {"", "own"}
    assert asked == {*machines, kv.CHANGES, kv.LEASE_TIMES} == rights.QUERIES.keys()


@pytest.mark.parametrize("who", [*sorted(KEYS | TOKEN), "secret"])
def test_each_key_may_send_what_its_rows_say_and_nothing_else(cluster: KeyedCluster, who: str) -> None:
    cluster.admin.kv.submit_puts([("in/k", b""), ("out/k", b"")])
    cluster.admin.leases.revoke(LEASE)
    cluster.admin.leases.create(600, LEASE)
    pair = cluster.secret if who == "secret" else cluster.pair(who.strip("/"), b"in/" * who.endswith("/"))[1]
    channel = cluster.channel(cluster.keyring(pair))
    session = session_of(channel)
    denied = [row for row in ROWS if is_denied(row, call(channel, *message(row, session)))]
    assert denied == [row for row in ROWS if who not in {*row.allowed, "secret"}]


@pytest.mark.parametrize("who", ["admin", "write/"])
def test_no_key_raises_the_feature_level_or_speaks_for_the_cluster(cluster: KeyedCluster, who: str) -> None:
    channel = cluster.channel(cluster.keyring(cluster.pair(who.strip("/"), b"in/" * who.endswith("/"))[1]))
    raising = message(command(set(), 99, feature_level.MACHINE), session_of(channel))
    without_session = message(command(set(), kv.Put(b"forged", b"")), 0)
    assert {call(channel, *each).outcome for each in (raising, without_session)} <= {Outcome.INVALID, Outcome.DENIED}


def test_revoked_key_is_denied_everything_on_a_standing_connection(cluster: KeyedCluster) -> None:
    name, pair = cluster.pair("admin")
    channel = cluster.channel(cluster.keyring(pair))
    session = session_of(channel)
    cluster.admin.keys.revoke(name)
    replies = [call(channel, *message(row, session)) for row in ROWS]
    assert {(reply.outcome, reply.message) for reply in replies} == {(Outcome.DENIED, requests.REVOKED)}
    assert channel.handshakes == 1


@pytest.mark.parametrize("why", [handshakes.NEEDS_KEY, handshakes.UNKNOWN_KEY, handshakes.OTHER_KEYS])
def test_without_a_key_or_with_a_wrong_one_nothing_is_answered(cluster: KeyedCluster, why: str) -> None:
    keyrings = {
        handshakes.NEEDS_KEY: None,
        handshakes.UNKNOWN_KEY: cluster.keyring(new_pair()),
        handshakes.OTHER_KEYS: Keyring(cluster.pair("admin")[1], (new_pair().public,), "a test"),
    }
    session, revision = session_of(cluster.channel(cluster.keyring(cluster.secret))), cluster.admin.kv.revision()
    channels = [cluster.channel(keyrings[why], node.id) for node in cluster.config.nodes]
    assert all(channel.send(*message(row, session)) for channel in channels for row in ROWS)

    def are_refused() -> bool:
        for channel in channels:
            channel.renew()
        return all(channel.failures.refusal == why for channel in channels)

    eventually(f"each node says that it {why}", are_refused)
    assert not any(channel.handshakes or sockets.waits(channel.socket) for channel in channels)
    assert cluster.admin.kv.revision() == revision


def test_events_are_for_monitors_and_the_port_of_peers_is_for_the_secret(cluster: KeyedCluster) -> None:
    node, accepted = cluster.config.node(cluster.leader), {"events": set(), "peer": set()}
    for who in (*KEYS, *TOKEN, "secret"):
        pair = cluster.secret if who == "secret" else cluster.pair(who.strip("/"), b"in/" * who.endswith("/"))[1]
        factory = sockets.SocketFactory(cluster.keyring(pair))
        for port, kind in (("events", zmq.SUB), ("peer", zmq.DEALER)):
            socket = factory.open(kind, getattr(node, port), sockets.CONNECTING)
            outcomes = sockets.monitor(socket, zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_HANDSHAKE_FAILED_AUTH)
            socket.connect(getattr(node, port))
            (event, _), *_ = eventually("the handshake ends", lambda: list(sockets.reports(outcomes)))  # noqa: B023
            accepted[port] |= {who} if event == zmq.EVENT_HANDSHAKE_SUCCEEDED else set()
            socket.disable_monitor()
            outcomes.close()
            socket.close()
        factory.close(0)
    assert accepted == {"events": MONITOR | {"secret"}, "peer": {"secret"}}
