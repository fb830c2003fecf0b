"""Encrypted ports let in only known keys; who is refused learns why, and connects again."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import zmq

from tests.support.awaiting import eventually
from tests.support.ports import free_port
from zraft.config import load
from zraft.config.secret import keyring_of, write_secret
from zraft.errors import ConfigError, KeyRefused
from zraft.keys import KeyPair, Keyring, new_pair
from zraft.wire import handshakes, sockets
from zraft.wire.authenticator import CLIENT, Authenticator
from zraft.wire.codec import REQUEST_KINDS, Codec
from zraft.wire.link import Channel, Connector, check_keys, may_be_refused
from zraft.wire.requests import Hello, Outcome, Reply
from zraft.wire.sockets import SocketFactory

pytestmark = pytest.mark.long
OLD, NEW, OWN = new_pair(), new_pair(), new_pair()


def secret(*pairs: KeyPair) -> Keyring:
    return Keyring.of_secret(pairs, "the file")


class Port:
    """Answers each request in a thread, with the secret `pairs`; gives `status` to the keys of clients."""

    def __init__(self, *pairs: KeyPair, name: str = CLIENT, endpoint: str = "", status: int = 400) -> None:
        self.endpoint, self.status = endpoint or f"tcp://127.0.0.1:{free_port()}", status
        self.refused: list[str] = []
        self.asked: list[int] = []
        self._factory = SocketFactory(secret(*pairs) if pairs else None)
        self._authenticator = Authenticator(self._factory, lambda _, why: self.refused.append(why)) if pairs else None
        if self._authenticator:
            self._authenticator.keys = self
        self._socket = self._factory.open(zmq.ROUTER, self.endpoint, {}, name)
        self._socket.bind(self.endpoint)
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def admission(self, port: str, key: str) -> int:
        return self.status

    def close(self) -> None:
        self._ends.set()
        self._thread.join()
        self._factory.close(0)

    def _run(self) -> None:
        codec = Codec(1, "n1", 1)
        while not self._ends.is_set():
            if self._authenticator:
                self._authenticator.answer()
            if self._socket.poll(5):
                client, *frames = sockets.receive(self._socket)
                self.asked.append(codec.decode(frames, REQUEST_KINDS).message.id)
                sockets.send(self._socket, [client, *codec.encode(Reply(self.asked[-1], Outcome.DONE))])


@pytest.fixture
def ending() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack
    handshakes.troubles.clear()


@pytest.fixture
def port(ending: ExitStack) -> Callable[..., Port]:
    return lambda *pairs, **options: ending.enter_context(closing(Port(*pairs, **options)))


@pytest.fixture
def channel(ending: ExitStack) -> Callable[..., Channel]:
    def make(endpoint: str, keyring: Keyring | None, **options: bool) -> Channel:
        connector = ending.enter_context(closing(Connector("test", 1, keyring)))
        return ending.enter_context(closing(Channel(connector, endpoint, **options)))

    return make


def is_served(channel: Channel) -> bool:
    return bool(channel.send(Hello(0)) and channel.socket.poll(1_000) and list(channel.replies()))


def refusal_of(*channels: Channel) -> str:
    def refused() -> str:
        for each in channels:
            each.renew()
        try:
            check_keys(channels)
        except KeyRefused as error:
            return str(error)
        return ""

    return eventually("the key is refused", refused)


@pytest.mark.parametrize(
    ("pairs", "keyring", "said"),
    [
        ((OLD,), None, "the cluster is encrypted, and needs a key; nothing happened; use a client's file"),
        ((), secret(OLD), "the file: the cluster is not encrypted"),
        ((NEW,), secret(OLD), "the file: the cluster has another secret"),
        ((NEW,), Keyring(OWN, (OLD.public, OWN.public[::-1][1:] + "="), "f"), "f: the cluster has another secret"),
        ((OLD,), Keyring(OWN, (OLD.public,), "f"), "f: the cluster does not know this key"),
        ((NEW,), Keyring(OWN, (OLD.public, NEW.public), "f"), "f: the cluster does not know this key"),
    ],
    ids=["no key", "not encrypted", "other secret", "two other secrets", "unknown key", "unknown at the second secret"],
)
def test_refused_client_is_told_why(port, channel, pairs, keyring, said) -> None:
    there = port(*pairs)
    refused = channel(there.endpoint, keyring, queues=True)
    refused.send(Hello(0))
    assert refusal_of(refused).startswith(said)
    assert not there.asked


def test_client_key_does_not_open_the_peer_port(port, channel) -> None:
    there = port(OLD, name="peer", status=200)
    assert "does not know this key" in refusal_of(channel(there.endpoint, Keyring(OWN, (OLD.public,), "f")))
    assert "from 127.0.0.1, is not allowed here" in there.refused[0]


@pytest.mark.parametrize("status", [400, 500])
def test_client_is_let_in_once_its_key_is_known(port, channel, status) -> None:
    there = port(OLD, status=status)
    waiting = channel(there.endpoint, Keyring(OWN, (OLD.public,), "f"))
    eventually("it is refused", lambda: not is_served(waiting) and waiting.obstacle)
    there.status = 200
    eventually("it is served", lambda: is_served(waiting))
    assert (waiting.obstacle, handshakes.failures()) == ("", [])


def test_refused_client_stays_with_the_secret_of_the_node(port, channel) -> None:
    """Otherwise each second attempt would be in vain."""
    there = port(NEW)
    waiting = channel(there.endpoint, Keyring(OWN, (NEW.public, OLD.public), "f"))
    eventually("it connects again", waiting.renew)
    assert waiting.failures._server == NEW.public


def test_node_without_a_majority_is_no_refusal(port, channel) -> None:
    there = port(OLD, status=500)
    waiting = channel(there.endpoint, Keyring(OWN, (OLD.public,), "f"))
    eventually("it is told", lambda: not is_served(waiting) and waiting.obstacle)
    until = time.monotonic() + 2.5 * handshakes.REFUSED_S
    eventually("the time is over", lambda: (is_served(waiting), check_keys([waiting]), time.monotonic() > until)[-1])
    assert waiting.obstacle == "it has no majority, so it cannot check the key"
    assert handshakes.failures() == [f"note: the node at {there.endpoint} has no majority, so it cannot check the key"]
    assert not there.refused


def test_one_node_that_accepts_the_key_outweighs_one_that_does_not(port, channel) -> None:
    accepted, refused = (channel(port(pair).endpoint, secret(OLD)) for pair in (OLD, NEW))
    eventually("one accepts", lambda: is_served(accepted))
    assert refusal_of(refused)
    check_keys([accepted, refused])


def test_first_refusal_does_not_count(port, channel) -> None:
    """The next node may know the key, or this one in a moment."""
    waiting = channel(port(OLD).endpoint, Keyring(OWN, (OLD.public,), "f"))
    eventually("it is refused once", lambda: (waiting.read_reports(), waiting.obstacle)[1])
    check_keys([waiting])


@pytest.mark.parametrize("pairs", [(NEW, OLD), (NEW,)], ids=["both", "only that"])
def test_waiting_request_arrives_once_at_a_node_with_the_second_secret(port, channel, pairs) -> None:
    there = port(*pairs)
    asking = channel(there.endpoint, secret(OLD, NEW), queues=True)
    id = asking.send(Hello(0))
    eventually("it is answered", lambda: (asking.renew(), list(asking.replies()))[1])
    assert is_served(asking)
    assert there.asked == [id, id + 1]


def test_client_reads_its_file_again(port, channel, tmp_path: Path) -> None:
    write_secret(tmp_path / "secret", [OLD])
    config = load(tmp_path / "c.yaml", text="discovery: {dns: node}\nsecurity: {secret_file: secret}", env={})
    asking = channel(port(NEW).endpoint, keyring_of(config))
    (tmp_path / "secret").write_text(NEW.secret[:20])  # As if it were being copied.
    assert "has another secret" in refusal_of(asking)
    write_secret(tmp_path / "secret", [NEW])
    eventually("it is served", lambda: is_served(asking))


def test_plain_client_connects_again_when_the_node_is_plain_again(port, channel) -> None:
    there = port(OLD)
    asking = channel(there.endpoint, None)
    assert refusal_of(asking)
    there.close()
    port(endpoint=there.endpoint)
    eventually("it is served", lambda: is_served(asking))


@pytest.mark.parametrize("keyring", [secret(OLD), None], ids=["encrypted", "plain"])
def test_proxy_without_a_server_is_no_refusal(channel, keyring) -> None:
    """It closes each connection, as a node with another secret does."""
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        asking = channel(f"tcp://127.0.0.1:{proxy.getsockname()[1]}", keyring)
        proxy.settimeout(0.05)
        until, closed = time.monotonic() + 2.5 * handshakes.REFUSED_S, 0
        while time.monotonic() < until or closed < 10:
            try:
                proxy.accept()[0].close()
                closed += 1
            except TimeoutError:
                continue
            finally:
                asking.renew()
                check_keys([asking])
    assert (asking.obstacle, may_be_refused([asking])) == ("", True)


def test_port_without_an_authenticator_lets_nobody_in(ending, channel) -> None:
    endpoint = f"tcp://127.0.0.1:{free_port()}"
    factory = ending.enter_context(closing(SocketFactory(secret(OLD))))
    listener = ending.enter_context(factory.open(zmq.ROUTER, endpoint, {}, CLIENT))
    listener.bind(endpoint)
    asking = channel(endpoint, secret(OLD), queues=True)
    asking.send(Hello(0))
    eventually("the handshake fails", lambda: (asking.renew(), asking.failures.is_failing)[1])
    assert (asking.handshakes, listener.poll(0)) == (0, 0)


@pytest.mark.parametrize("kind", [zmq.ROUTER, zmq.XPUB])
@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_self_test_passes_only_where_a_stranger_is_refused(ending, kind, host) -> None:
    factory, refused = ending.enter_context(closing(SocketFactory(secret(OLD)))), []
    authenticator = Authenticator(factory, lambda *why: refused.append(why))
    ending.enter_context(authenticator.socket)
    guarded = ending.enter_context(factory.open(kind, "tcp://", {}, CLIENT))
    guarded.bind(f"tcp://{host}:{free_port()}")
    authenticator.test(guarded)
    assert not refused, "the log does not report the test"
    other = ending.enter_context(closing(SocketFactory(secret(OLD))))
    unguarded = ending.enter_context(other.open(kind, "tcp://", {}, CLIENT))
    unguarded.set(zmq.ZAP_ENFORCE_DOMAIN, 0)
    unguarded.bind(f"tcp://{host}:{free_port()}")
    with pytest.raises(ConfigError, match="has accepted an unknown key"):
        authenticator.test(unguarded)


def test_libzmq_without_curve_is_named(monkeypatch) -> None:
    monkeypatch.setattr(zmq, "has", lambda _: False)
    with pytest.raises(ConfigError, match=r"built without CURVE.*pip install"):
        new_pair()
