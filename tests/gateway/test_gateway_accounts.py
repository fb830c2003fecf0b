"""Which connections a gateway without users trusts, with real sockets and no gateway."""

import asyncio
import os
import shutil
import socket
import struct
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from tests.gateway.access_rig import control
from tests.gateway.asgi import ask
from zraft import config
from zraft.cluster.file_flags import with_flags
from zraft.config.job.edit import JobEdit
from zraft.config.machine_list import Choice
from zraft.errors import ConfigError
from zraft.gateway import accounts
from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.accounts import Accounts
from zraft.gateway.settings import Settings
from zraft.gateway.waiting_room import WaitingRoom
from zraft.system import peer_accounts, ports
from zraft.system.peer_accounts import Kernel, Listing

OTHER = 54_321
"""A uid without a name."""
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="NOT ROOT, so there is no second account")
needs_lsof = pytest.mark.skipif(not shutil.which("lsof"), reason="NOT RUN: needs lsof")
needs_linux = pytest.mark.skipif(sys.platform != "linux", reason="NOT RUN: needs Linux")
NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"


def connect(listener, host="127.0.0.1", uid=None):
    """Return a client's socket, which belongs to `uid`."""
    own = os.geteuid()
    os.seteuid(own if uid is None else uid)
    try:
        # A port that only `connect` chooses may be shared with other connections, and then nobody can bind to it.
        return socket.create_connection((host, listener.getsockname()[1]), source_address=("", 0))
    finally:
        os.seteuid(own)


@contextmanager
def connection(listen="127.0.0.1", host="127.0.0.1", uid=None):
    """Yield the listener, the client's socket, and the server's."""
    try:
        listener = ports.listen(listen, 0)
    except OSError:
        pytest.skip(f"NOT RUN: this host lacks {listen}")
    with listener, connect(listener, host, uid) as client, listener.accept()[0] as server:
        yield listener, client, server


def transport_of(server, **replaced):
    known = {"socket": server, "sockname": server.getsockname(), "peername": server.getpeername()} | replaced
    return SimpleNamespace(get_extra_info=known.get, is_closing=lambda: False)


def refusal_of(listener, transport, *names):
    with closing(Accounts(listener, names, "zraft gateway")) as judge:
        refusal = judge.refusal_of(transport)
        return refusal if isinstance(refusal, str) else asyncio.run(refusal)


@pytest.fixture(params=[pytest.param("kernel", marks=needs_linux), pytest.param("lsof", marks=needs_lsof)])
def lookup(request, monkeypatch):
    """Run a test with each way to find an account."""
    if request.param == "lsof":
        monkeypatch.delattr(socket, "AF_NETLINK", raising=False)


@pytest.mark.parametrize(
    ("listen", "host"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("0.0.0.0", "127.0.0.1"),
        ("::1", "::1"),
        ("::", "127.0.0.1"),
        ("127.0.0.1", "::ffff:127.0.0.1"),
    ],
)
def test_own_account_is_trusted(lookup, listen, host):
    with connection(listen, host) as (listener, _, server):
        assert refusal_of(listener, transport_of(server)) == ""


@needs_linux
@pytest.mark.parametrize("uid", [None, pytest.param(OTHER, marks=needs_root)])
@pytest.mark.parametrize(("listen", "host"), [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")])
def test_socket_that_is_bound_to_an_interface_has_its_account(listen, host, uid):
    with connection(listen, host, uid) as (listener, client, server), closing(Kernel(listener)) as kernel:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        assert kernel.account_of(server.getpeername(), server.getsockname()) == (uid or os.geteuid())


@needs_linux
def test_same_addresses_of_two_accounts_on_two_interfaces_have_no_account(monkeypatch):
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(1, "lo"), (2, "red")])
    monkeypatch.setattr(Kernel, "_owner", lambda _, __, ___, interface: {1: 0, 2: OTHER}.get(interface))
    with connection() as (listener, _, server), closing(Kernel(listener)) as kernel:
        assert kernel.account_of(server.getpeername(), server.getsockname()) is None


def test_closed_socket_has_no_account(lookup):
    with connection() as (listener, client, server):
        client.close()
        refusal = refusal_of(listener, transport_of(server))
    assert "cannot tell which account" in refusal and refusal.endswith(": zraft gateway --http-account any")


def test_reset_connection_is_not_taken_for_its_successor(lookup):
    with connection() as (listener, client, server), socket.socket() as successor:
        transport = transport_of(server)
        address = client.getsockname()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        successor.bind(address)
        successor.connect(listener.getsockname())
        assert "cannot tell which account" in refusal_of(listener, transport)


@pytest.mark.parametrize("names", [(), ("any",)])
def test_other_host_is_not_taken_for_a_listener_with_its_port(lookup, names):
    with connection("0.0.0.0") as (listener, _, server):
        transport = transport_of(server, peername=("192.0.2.1", listener.getsockname()[1]))
        assert "on another host" in refusal_of(listener, transport, *names)


def test_unmapped_account_is_unknown(lookup, monkeypatch):
    monkeypatch.setattr(peer_accounts, "unmapped_uid", os.geteuid)
    with connection() as (listener, _, server):
        assert "cannot tell which account" in refusal_of(listener, transport_of(server))


@needs_root
@needs_linux
@pytest.mark.processes
def test_user_namespace_has_an_unmapped_uid():
    program = "from zraft.system.peer_accounts import unmapped_uid; print(unmapped_uid())"
    assert subprocess.check_output(["unshare", "--map-root-user", sys.executable, "-c", program]) == b"65534\n"


def test_without_any_lookup_only_any_admits(monkeypatch):
    monkeypatch.delattr(socket, "AF_NETLINK", raising=False)
    monkeypatch.setattr(shutil, "which", lambda _: "/no/lsof")
    with connection() as (listener, _, server):
        assert "cannot tell which account" in refusal_of(listener, transport_of(server))
        assert refusal_of(listener, transport_of(server), "any") == ""


@needs_linux
def test_kernel_that_knows_no_listener_is_not_used():
    with socket.socket() as unbound, pytest.raises(OSError, match="no such socket"):
        Kernel(unbound)


@needs_root
@needs_linux
def test_half_closed_socket_keeps_its_account():
    with connection(uid=OTHER) as (listener, client, server), closing(Kernel(listener)) as kernel:
        client.shutdown(socket.SHUT_WR)
        assert kernel.account_of(server.getpeername(), server.getsockname()) == OTHER
        client.close()
        assert kernel.account_of(server.getpeername(), server.getsockname()) is None


@needs_linux
def test_closed_socket_with_unsent_data_has_no_account():
    with connection() as (listener, client, server), closing(Kernel(listener)) as kernel:
        client.setblocking(False)
        with pytest.raises(BlockingIOError):
            client.sendall(bytes(32 << 20))
        client.close()
        assert kernel.account_of(server.getpeername(), server.getsockname()) is None


@needs_root
@needs_linux
def test_other_account_is_refused_until_it_is_named(monkeypatch):
    monkeypatch.delenv("SUDO_UID", raising=False)
    with connection(uid=65_534) as (listener, _, server):
        transport = transport_of(server)
        refusal = refusal_of(listener, transport, "no-such", "daemon")
        assert "the account nobody" in refusal and "gateway.accounts" in refusal
        assert refusal.endswith(": zraft gateway --http-account daemon --http-account nobody")
        assert [refusal_of(listener, transport, name) for name in ("nobody", "65534", "any")] == [""] * 3
        monkeypatch.setenv("SUDO_UID", "65534")
        assert refusal_of(listener, transport) == ""


@needs_root
@needs_linux
def test_root_is_trusted_by_another_account(monkeypatch):
    with connection() as (listener, _, server):
        monkeypatch.setenv("SUDO_UID", str(OTHER))
        monkeypatch.setattr(os, "geteuid", lambda: OTHER)
        assert refusal_of(listener, transport_of(server)) == ""


@needs_root
@needs_lsof
@pytest.mark.processes
def test_lsof_names_only_a_sole_holder():
    with (
        connection() as (listener, client, server),
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=client, user=OTHER, cwd="/"),
    ):
        addresses = server.getpeername(), server.getsockname()
        assert Listing(listener.getsockname()[1]).account_of(*addresses) is None
        client.close()
        assert Listing(listener.getsockname()[1]).account_of(*addresses) == OTHER


def test_data_waits_for_lsof_while_the_loop_runs(monkeypatch):
    """A connection that comes during a run of lsof gets a later run, which it shares with others."""
    monkeypatch.delattr(socket, "AF_NETLINK", raising=False)
    may_end = threading.Event()
    runs = []

    def listing(port):
        runs.append(port)
        assert may_end.wait(10)
        return SimpleNamespace(account_of=lambda *_: OTHER)

    monkeypatch.setattr(accounts, "Listing", listing)

    async def run(listener, stack):
        connections = Connections(Accounts(listener, (), "zraft gateway"))
        received = asyncio.Queue()

        class Recorder(asyncio.Protocol):
            def connection_made(self, transport):
                self.transport = transport

            def data_received(self, data):
                received.put_nowait((data, self.transport.refusal))

        for _ in range(3):
            stack.enter_context(connect(listener)).sendall(b"early")
            transport, _ = await asyncio.get_running_loop().connect_accepted_socket(
                lambda: Accepted(connections, Recorder), listener.accept()[0]
            )
            stack.callback(transport.close)
            while transport.is_reading() and received.empty():
                await asyncio.sleep(0)
        assert received.empty()
        may_end.set()
        found = [await received.get() for _ in range(3)]
        assert transport.is_reading()
        stack.close()
        return found

    with ports.listen("127.0.0.1", 0) as listener, ExitStack() as stack:
        found = asyncio.run(run(listener, stack))
    assert all(data == b"early" and f"account {OTHER}" in refusal for data, refusal in found) and len(runs) == 2


def test_untrusted_client_gets_only_probes_and_metrics():
    def answer(path, **headers):
        return ask(control(), "GET", path, headers, connection=SimpleNamespace(refusal="no"))

    assert {answer(path).body for path in ("/livez", "/readyz", "/health", "/version", "/metrics")} == {b"NONE"}
    assert {answer(path).code for path in ("/", "/live", "/kv/metrics", "/status", "/v3/watch", "/docs")} == {403}
    assert answer("/").body == answer("/docs", Accept="text/html").body == b"zraft: no\n"
    assert b'"code":7' in answer("/v3/kv/range").body and answer("/kv/a").body == b'{"error":"no"}'


@needs_root
@needs_linux
def test_waiting_room_tells_only_trusted_accounts(monkeypatch):
    monkeypatch.delenv("SUDO_UID", raising=False)
    with ports.listen("127.0.0.1", 0) as listener, WaitingRoom(listener, Settings()) as room:
        room.reason = "a secret path"
        for uid in (0, OTHER):
            with connect(listener, uid=uid) as client, client.makefile("rb") as answer:
                client.sendall(b"GET / HTTP/1.0\r\n\r\n")
                assert (b"a secret path" in answer.read()) == (uid == 0)


def test_gateway_of_the_kubernetes_sample_checks_accounts():
    documents = yaml.safe_load_all((Path(__file__).parents[2] / "config/kubernetes.yaml").read_text())
    (deployment,) = (each for each in documents if each["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    words = container["command"] + container["args"]
    assert "0.0.0.0:2379" in words and "--insecure" not in words


def test_key_takes_names_and_uids(tmp_path):
    def load(value):
        return config.load(tmp_path / "c.yaml", text=f"{NODES}gateway: {{accounts: {value}}}", env={}).gateway.accounts

    assert [load(each) for each in ("[a, 33]", "any", "33")] == [("a", "33"), ("any",), ("33",)]
    for wrong in ("[true]", "{a: b}", "['']"):
        with pytest.raises(ConfigError, match="must be a list of names"):
            load(wrong)


def test_flag_replaces_the_saved_accounts(tmp_path):
    def saved(text, *names):
        return with_flags(tmp_path / "c.yaml", text, JobEdit(), Choice(), {}, http_accounts=names)

    assert saved(NODES) == (NODES, ()), "the previous release must still read the file"
    text, _ = saved(NODES, "any", "a")
    assert saved(text) == (text, ())
    text, notes = saved(text, "a")
    assert text.endswith('accounts: ["a"]\n') and notes == ("--http-account replaces gateway.accounts, which had any",)
