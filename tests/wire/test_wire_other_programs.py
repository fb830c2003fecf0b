"""A link recovers after another program has answered at its port."""

from contextlib import ExitStack, closing

import pytest
import zmq

from tests.support.awaiting import SOON_S, eventually
from tests.support.ports import free_port
from tests.wire.other_programs import web_server, wrong_socket
from zraft.errors import Unavailable
from zraft.keys import Keyring, new_pair
from zraft.node.network.heartbeats import HeartbeatLane
from zraft.supervisor import control
from zraft.wire import handshakes, sockets
from zraft.wire.authenticator import CLIENT, Authenticator
from zraft.wire.handshakes import Handshakes
from zraft.wire.link import Channel, ConnectionWatch, Connector
from zraft.wire.requests import Hello
from zraft.wire.sockets import SocketFactory
from zraft.wire.subscription import Subscription

KEYRING = Keyring.of_secret((new_pair(),), "the file")


@pytest.fixture
def opened():
    with ExitStack() as stack:
        yield lambda made: stack.enter_context(closing(made))
    handshakes.troubles.clear()


@pytest.fixture
def endpoint():
    return f"tcp://127.0.0.1:{free_port()}"


# Each of these opens a link, and returns the step that its owner repeats.


def peer(opened, connector, endpoint):
    watches = [
        ConnectionWatch(opened(connector.to_peer(endpoint, "n1", name)), endpoint, connector.keyring)
        for name in (b"a", b"b")
    ]
    for each in watches:
        each.socket.connect(endpoint)
    lane = opened(HeartbeatLane(*watches, patience_s=1))
    return lambda: lane.send([b"heartbeat"])


def client(opened, connector, endpoint):
    channel = opened(Channel(connector, endpoint))
    return lambda: channel.send(Hello(0))


def queued_request(opened, connector, endpoint):
    channel = opened(Channel(connector, endpoint, queues=True))
    channel.send(Hello(0))
    return channel.renew


def subscriber(opened, connector, endpoint):
    subscription = opened(Subscription(connector, "n1", "inproc://unused", endpoint, ()))
    return lambda: (subscription.take(), subscription.renew())


@pytest.mark.parametrize("keyring", [None, KEYRING], ids=["plain", "encrypted"])
@pytest.mark.parametrize("program", [web_server, wrong_socket])
@pytest.mark.parametrize("link", [peer, client, queued_request, subscriber])
def test_link_reaches_its_node_after_another_program(opened, endpoint, link, program, keyring) -> None:
    with program(endpoint, keyring) as attempts:
        step = link(opened, opened(Connector("test", 1, keyring)), endpoint)
        eventually("the link tries again", lambda: (step(), attempts() >= 3)[1], SOON_S)
    factory = opened(SocketFactory(keyring))
    authenticator = keyring and Authenticator(factory, lambda _, why: pytest.fail(why))
    if authenticator:
        opened(authenticator.socket)
    node = opened(factory.open(zmq.XPUB if link is subscriber else zmq.ROUTER, endpoint, {}, CLIENT))
    node.bind(endpoint)

    def has_arrived():
        step()
        if authenticator:
            authenticator.answer()
        return sockets.waits(node)

    eventually("the node receives a message", has_arrived, SOON_S)


@pytest.fixture
def failures(opened):
    """Return the handshakes of a plain socket, whose events come from the test."""
    socket = opened(SocketFactory()).to_server("inproc://unused", None, {})
    socket.connect("inproc://unused")
    return Handshakes(socket, "inproc://unused", None)


def test_ordinary_disconnection_is_left_to_libzmq(failures) -> None:
    failures.began()
    failures.succeeded()
    failures.disconnected()
    assert not failures.is_failing
    assert not failures.renew()


def test_protocol_error_counts_after_a_failure_that_libzmq_retries(failures) -> None:
    failures.began()
    failures.failed(zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL, 0)
    failures.disconnected()
    assert not failures.renew()
    failures.began()
    failures.disconnected()
    assert failures.renew()


def test_protocol_errors_back_off_and_are_no_refusal(failures, monkeypatch) -> None:
    attempts = []
    failures.began()
    failures.disconnected()
    start = handshakes.monotonic()
    for tick in range(1_000):
        now = start + tick / 100
        monkeypatch.setattr(handshakes, "monotonic", lambda now=now: now)
        if failures.renew():
            attempts.append(now)
            failures.began()
            failures.disconnected()
    assert attempts[-1] - attempts[-2] == pytest.approx(handshakes.PAUSE_MAX_S, abs=0.02)
    assert not failures.refusal


@pytest.mark.timeout(60)
def test_control_request_times_out_at_another_program(endpoint, monkeypatch) -> None:
    """A blocking send would never return, because libzmq has given up the connection."""
    monkeypatch.setattr(control, "GRACE_S", 0)
    with web_server(endpoint), control.ControlClient(endpoint) as asking:
        eventually("libzmq gives up", lambda: not sockets.is_connected(asking._socket))
        with pytest.raises(Unavailable, match="does not answer"):
            asking.ask("status", timeout_s=0.1)
