"""Connections count from their accept, and only a client that takes nothing is cut off."""

import asyncio
import ssl
import time

import pytest

from tests.gateway.socket_rig import Socket
from zraft.gateway import accepted
from zraft.gateway.accepted import GATHERED_BYTES_MAX, UNREAD_S, Accepted, Connections
from zraft.gateway.tls_connection import HANDSHAKE_S, TlsConnection


class Refusals(list):
    def refused(self, peer, why):
        self.append(why)


def test_client_that_reads_slowly_stays_until_it_stops():
    async def run():
        connection, now = Accepted(Connections(), asyncio.Protocol), time.monotonic()
        socket = Socket(connection)
        for socket.unsent in (3_000, 2_999, 2_998):
            connection.look(now := now + 1)
            connection.look(now := now + UNREAD_S - 1)
        assert not socket.is_closed
        connection.look(now + 1)
        assert socket.is_closed

    asyncio.run(run())


def test_writes_of_one_turn_are_sent_together_unless_they_are_long():
    async def run():
        connection, sent = Accepted(Connections(), asyncio.Protocol), []
        Socket(connection, sent.append)
        connection.write(b"head")
        connection.write(b"body")
        assert (sent, connection.get_write_buffer_size()) == ([], 8)
        await asyncio.sleep(0)
        assert (sent, connection.get_write_buffer_size()) == ([b"headbody"], 0)
        connection.write(b"head")
        connection.write(bytes(GATHERED_BYTES_MAX))
        assert sent[1:] == [b"head" + bytes(GATHERED_BYTES_MAX)]
        connection.gathers = False
        connection.write(b"frame")
        assert sent[2:] == [b"frame"]

    asyncio.run(run())


@pytest.mark.parametrize("end", [Accepted.close, Accepted.abort, Accepted.eof_received])
def test_last_write_is_sent_before_the_end(end):
    async def run():
        connection, sent = Accepted(Connections(), asyncio.Protocol), []
        Socket(connection, sent.append)
        connection.write(b"last")
        end(connection)
        assert sent == [b"last"]

    asyncio.run(run())


def test_connection_beyond_the_limit_is_told_so_until_another_ends(monkeypatch):
    monkeypatch.setattr(accepted, "CONNECTIONS_MAX", 2)

    async def run():
        connections, said = Connections(), []
        sockets = [Socket(Accepted(connections, asyncio.Protocol), said.append) for _ in range(3)]
        assert [each.is_closed for each in sockets] == [False, False, True] and said[0].startswith(b"HTTP/1.1 503 ")
        sockets[0].close()
        await asyncio.sleep(0)
        assert [Socket(Accepted(connections, asyncio.Protocol)).is_closed for _ in range(2)] == [False, True]

    asyncio.run(run())


def test_silent_handshakes_count_give_way_and_end(monkeypatch):
    monkeypatch.setattr(accepted, "CONNECTIONS_MAX", 2)

    async def run():
        connections, log = Connections(), Refusals()
        made = [TlsConnection(connections, asyncio.Protocol, log) for _ in range(3)]
        sockets = [*map(Socket, made)]
        assert [each.is_closed for each in sockets] == [True, False, False]
        made[1].look(time.monotonic() + HANDSHAKE_S)
        made[2].look(time.monotonic() + HANDSHAKE_S / 2)
        assert [each.is_closed for each in sockets] == [True, True, False] and log == ["it was not complete after 10 s"]

    asyncio.run(run())


def test_alert_of_a_failed_handshake_is_sent_before_the_end():
    tls, hello = Refusals(), ssl.MemoryBIO()
    tls.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # It has no certificate.
    with pytest.raises(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname="a").do_handshake()

    async def run():
        connection, sent = TlsConnection(Connections(), asyncio.Protocol, tls), []
        Socket(connection, sent.append).write_eof = lambda: sent.append(b"")
        connection.data_received(hello.read())
        assert [each[:1] for each in sent] == [b"\x15", b""]  # 0x15 is the type of an alert.

    asyncio.run(run())
