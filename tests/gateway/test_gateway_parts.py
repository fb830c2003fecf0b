"""Small parts of the gateway, in memory, with stand-ins for the cluster."""

import asyncio
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest
import uvicorn
from loguru import logger
from starlette.requests import Request

from tests.gateway.socket_rig import Socket
from zraft.client.history import Candidacy
from zraft.client.lock_holders import Contender
from zraft.errors import ConfigError
from zraft.gateway import credentials, tls
from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.access import AccessControl
from zraft.gateway.connection import Connection
from zraft.gateway.probes import Health
from zraft.gateway.rest import catalog, escort, kv
from zraft.gateway.rest.catalog_models import PartitionRequest
from zraft.gateway.settings import Settings
from zraft.gateway.ui import data_view, key_list, lock_list
from zraft.machines.kv import commands

DAY_S = 86_400


@pytest.mark.parametrize(
    ("url", "origin"), [(None, None), ("https://A:443", "https://a"), ("http://a:81", "http://a:81")]
)
def test_origin_has_no_usual_port(url, origin):
    assert AccessControl(None, Settings(), [], url)._origin == origin


def test_request_that_offers_an_upgrade_keeps_its_body():
    seen = []

    async def app(scope, receive, send):
        seen.append((dict(scope["headers"]), (await receive())["body"]))
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})

    async def run():
        config = uvicorn.Config(app, log_config=None, ws="none", proxy_headers=False, access_log=False)
        state = uvicorn.server.ServerState()
        accepted = Accepted(Connections(), lambda: Connection(config=config, server_state=state, app_state={}))
        Socket(accepted).get_extra_info = lambda name, default=None: default
        accepted.data_received(
            b"PUT / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 2\r\n\r\nhi"
        )
        await asyncio.gather(*state.tasks)

    asyncio.run(run())
    assert seen == [({b"host": b"localhost", b"connection": b"Upgrade", b"content-length": b"2"}, b"hi")]


def test_changed_certificate_is_reloaded_once_it_has_settled(tmp_path, monkeypatch):
    monkeypatch.setattr(credentials, "Tls", MagicMock())
    assert not credentials.Credentials(Settings(), None).has_files
    path = tmp_path / "cert"
    path.write_text("old")
    loaded = credentials.Credentials(Settings(certificate=path), None)
    path.write_text("newer")
    counts = []
    for _ in range(3):
        loaded._files[0].look()
        counts.append(loaded.tls.load_again.call_count)
    assert counts == [0, 1, 1]


def test_expiry_is_warned_of_once_for_each_loaded_certificate(monkeypatch):
    ends = [time.time() + days * DAY_S for days in (1, 2, -1)]
    loads = iter(ends)
    monkeypatch.setattr(tls, "_load", lambda settings: (None, {"cert": next(loads)}))
    lines = []
    sink = logger.add(lines.append, level="WARNING")
    try:
        loaded = tls.Tls(Settings(certificate=Path("cert")))
        loaded.warn_of_ends()
        loaded.warn_of_ends()
        assert len(lines) == 1
        loaded.load_again()
        loaded.warn_of_ends()
        assert len(lines) == 2
    finally:
        logger.remove(sink)
    with pytest.raises(ConfigError, match="has expired"):
        loaded.load_again()
    assert loaded.ends == {"cert": ends[1]}


@pytest.mark.parametrize(
    ("last", "reads", "asked"), [(None, [""], ["n2"]), ("n1", [""], ["n1"]), ("n1", ["down", ""], ["n1", "n2"])]
)
def test_probe_reads_at_the_last_node_before_it_asks_for_another(last, reads, asked):
    health = Health(SimpleNamespace(node=last, own_status=AsyncMock(return_value=SimpleNamespace(node="n2"))), 1)
    health._read_at = AsyncMock(side_effect=reads)
    assert asyncio.run(health.reads()) == ""
    assert [call.args[0] for call in health._read_at.call_args_list] == asked


def test_partition_is_registered_with_each_list_of_brokers():
    backend = MagicMock(result=AsyncMock())
    topic = "12345678-1234-1234-1234-123456789012"
    request = PartitionRequest(
        partitionId=0, topicUUID=topic, replicas=[1, "2"], removingReplicas=[3], addingReplicas=[4]
    )
    asyncio.run(catalog.register_partition(backend, request))
    backend.client.catalog.partition.submit_register.assert_called_once_with(
        topic, 0, [1, 2], isr=None, removing_replicas=[3], adding_replicas=[4], leader=None
    )


def test_candidate_has_a_time_in_place_of_milliseconds():
    shown = escort._candidate(Candidacy("n1", "won", wall_ms=1_000))
    assert "wall_ms" not in shown and shown["time"].startswith("1970-01-01T00:00:01")


def test_key_in_the_query_may_have_any_bytes():
    scope = {"type": "http", "path": "/kv/", "raw_path": b"/kv/", "path_params": {"key": ""}}
    assert kv.key_of(Request(scope | {"query_string": b"key=a%FF"})) == b"a\xff"


def test_page_lists_exist_while_the_application_runs():
    app = SimpleNamespace(state=SimpleNamespace(backend=MagicMock()))

    async def run():
        async with data_view.lifespan(app):
            assert isinstance(app.state.key_list, key_list.KeyList)
            assert isinstance(app.state.lock_list, lock_list.LockList)

    asyncio.run(run())


def test_row_shows_the_entry_whose_value_was_read():
    listed = commands.KeyValue(b"a", b"", 1, 1, 1)
    changed = commands.KeyValue(b"a", b"blue", 1, 2, 2)
    answer = commands.encode(commands.Found([changed], 1, False, None, 2, 1))
    keys = key_list.KeyList(SimpleNamespace(query=AsyncMock(return_value=answer)))
    (row,) = asyncio.run(keys._rows([listed]))
    assert (row["mod_revision"], row["value"]["text"]) == (2, "blue")


@pytest.mark.parametrize(("kind", "since_ms"), [("", None), ("singleton", 7)])
def test_only_a_pattern_shows_since_when_it_contends(kind, since_ms):
    contender = Contender(b"lock", None, "host", 1, 2, 3, 4.0, b"", kind, 7)
    assert lock_list._contender(contender).get("since_ms") == since_ms
