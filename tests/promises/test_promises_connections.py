"""Work under a lock survives forgotten connections and short cuts, and a full queue aborts no process."""

import sys

import pytest

from tests.promises.promises_hosts import Host, Network, configure, entry, needs_namespaces
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S
from tests.support.sandbox import ZRAFT, Sandbox

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S), needs_namespaces]

HOLDER = """
import threading, zraft
with zraft.Client(config="config/cluster.yaml") as client, client.lease(10) as lease:
    lease.on_renewal = lambda: print("renewed", flush=True)
    with client.singleton("one", on_start=lambda *_: print("works", flush=True), on_stop=lambda *_: print("halts", flush=True)):
        threading.Event().wait()
"""
UNREAD = """
import zmq
from zraft.wire.sockets import SocketFactory
factory, endpoint = SocketFactory(), "tcp://127.0.0.1:7000"
port = factory.open(zmq.ROUTER, endpoint, {zmq.RCVHWM: 1})
port.bind(endpoint)
closed = port.get_monitor_socket(zmq.EVENT_DISCONNECTED)
sender = factory.to_peer(endpoint, "n1", b"n2")
broken = sender.get_monitor_socket(zmq.EVENT_DISCONNECTED)
sender.connect(endpoint)
for _ in range(300):
    sender.send(bytes(100_000))
assert broken.poll(20_000), "a closed window ends the connection"
assert not closed.poll(2_500), "a keep-alive gets a reset meanwhile, which ZeroMQ holds back"
while closed not in zmq.select([port, closed], [], [])[0]:
    port.recv_multipart()
factory.close(0)
"""


def await_renewals(host: Host, count: int) -> None:
    goal = host.output.count("renewed\n") + count
    eventually(f"{count} renewals", lambda: host.output.count("renewed\n") >= goal or "halts\n" in host.output, SOON_S)


@pytest.mark.parametrize(
    ("nodes", "fault"), [(1, "cut"), (1, "table"), pytest.param(3, "table", marks=pytest.mark.thorough)]
)
def test_default_lock_and_singleton_survive(network: Network, place: Sandbox, nodes: int, fault: str) -> None:
    """As in etcd-io/etcd#18052 and #8899, and yugabyte/yugabyte-db#950. The cut begins with a keep-alive."""
    *servers, holder = (network.host() for _ in range(nodes + 1))
    configure(place, [entry(n, f"10.0.0.{n}") for n in range(1, nodes + 1)])
    for number, host in enumerate(servers, 1):
        host.node(f"n{number}")
    holder.leader(nodes)
    lock = holder.start(*ZRAFT, "lock", "job", "--", "sh", "-c", "echo works; exec sleep 600")
    holder.start(sys.executable, "-c", HOLDER)
    eventually("both work", lambda: holder.output.count("works\n") == 2, SOON_S)
    if fault == "cut":
        network.cut(2)
    else:
        network.forget()
    await_renewals(holder, 5)
    assert lock.poll() is None and "halts\n" not in holder.output


def test_reset_behind_a_full_queue_aborts_nothing(network: Network) -> None:
    """As in zeromq/libzmq#4364 and #3937: "Assertion failed: !_io_error". Nodes and monitors have these options."""
    network.host().run(sys.executable, "-c", UNREAD)
