"""Small parts of the client that otherwise only tests with processes reach."""

import asyncio
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.client.fake_store import FakeStore, fake_store
from tests.support.statuses import status
from zraft import AsyncClient, DistDict
from zraft.admin import key_file
from zraft.admin.job import polling, removal, start, stop
from zraft.admin.observe import drift, health, notices, roles
from zraft.client import proxy
from zraft.client.calls.awaiting import wait_at_most
from zraft.client.calls.call import Call
from zraft.client.calls.future import QuickFuture
from zraft.client.calls.pages import Pages
from zraft.client.observe.subscriptions import Subscriptions
from zraft.client.query_watch import Following
from zraft.client.transport import status as statuses
from zraft.client.transport import topology
from zraft.client.transport.keepalive import LeaseKeeper
from zraft.client.transport.session import ClientSession
from zraft.client.watching.watcher import Watcher
from zraft.config import Config
from zraft.config.effective import Report, Setting
from zraft.errors import AccessDenied, InvalidRequest, Unavailable, ZraftError
from zraft.machines.keys.commands import Create
from zraft.machines.kv.commands import Found, KeyValue, Range
from zraft.wire.requests import QUERY_WATCHES, From, Header, MachineView

cluster = pytest.fixture(fake_store)
LEADS = {"n1": status("n1", "leader", 1, "n1")}


def test_key_is_described_with_its_prefix_if_it_has_one() -> None:
    assert key_file.described(Create("web", "", "read", b"")) == "web (role read)"
    assert key_file.described(Create("web", "", "read", b"a/")) == "web (role read, prefix a/)"


@pytest.mark.parametrize("replaces", [False, True])
def test_refused_key_leaves_its_file_as_it_was(tmp_path: Path, replaces: bool) -> None:
    path = tmp_path / "web.yaml"
    if replaces:
        path.write_text("old")
    client = Mock(**{"keys.add.side_effect": InvalidRequest("the name is taken")})
    with pytest.raises(InvalidRequest):
        key_file._register(client, Create("web", "", "read", b""), path, "new", replaces=replaces)
    assert [each.read_text() for each in tmp_path.iterdir()] == (["old"] if replaces else [])


def test_dict_increments_a_msgpack_number(connect) -> None:
    data = DistDict(connect())
    assert (data.increment("a", 2), data.increment("a"), data["a"]) == (2, 3, 3)
    with pytest.raises(InvalidRequest, match="64 bits"):
        data.increment("a", (1 << 63) - 1)


def test_listing_shows_a_holder_with_its_process_and_a_foreign_waiter_without(connect) -> None:
    client = connect()
    with client.lock("a"), client.lease(60) as lease:
        client.kv.put(f"a/{lease.number:x}", "mine", lease=lease)
        holder, waiter = client.locks("a")
    assert holder.holds and holder.pid and holder.host and holder.value == b""
    assert (waiter.behind, waiter.pid, waiter.kind, waiter.value) == (holder.key, None, "", b"mine")


def test_async_election_yields_each_leader(cluster: FakeStore) -> None:
    async def observe() -> list[bytes | None]:
        async with AsyncClient(cluster.config) as client:
            election = client.election("a")
            values = election.observe()
            seen = [await anext(values)]
            await election.campaign(b"one")
            seen.append(await anext(values))
            await values.aclose()
            return seen

    assert asyncio.run(observe()) == [None, b"one"]


def test_async_watch_lags_until_it_is_closed(cluster: FakeStore) -> None:
    async def lags() -> tuple[bool, bool]:
        async with AsyncClient(cluster.config) as client:
            async with client.kv.watch("a") as watch:
                before = watch.lags_behind(100)
            return before, watch.lags_behind(100)

    assert asyncio.run(lags()) == (True, False)


def test_class_of_the_main_program_is_found_by_its_import_name() -> None:
    kind = type("Jobs", (), {"__module__": __name__})
    assert proxy._is_path_of(kind, f"{__name__}:Jobs")
    assert not proxy._is_path_of(kind, f"{__name__}:Other")
    assert not proxy._is_path_of(kind, "elsewhere:Jobs")


def test_start_polls_until_its_wait_is_over(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    monkeypatch.setattr(polling, "ask_all", lambda config: (config, LEADS))
    monkeypatch.setattr(polling, "POLL_S", 0)
    wait = Mock(**{"take.side_effect": [None, "over"]})
    assert start.await_start(watched, wait) == "over"
    assert [each.args[0] for each in wait.take.call_args_list] == [LEADS, LEADS]


def test_stop_follows_a_finishing_job_also_without_a_leader(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    leader = Mock(**{"ask.side_effect": [SimpleNamespace(result=None), Unavailable("silent")]})
    monkeypatch.setattr(stop, "LeaderClient", lambda *_: leader)
    monkeypatch.setattr(stop, "ask_all", lambda config, **_: (config, LEADS))
    monkeypatch.setattr(stop, "POLL_S", 0)
    wait = Mock(until=0.0, **{"take.return_value": None})
    with pytest.raises(ZraftError, match="the proof waits for a leader"):
        stop._await_proof(watched, wait, may_finish=True)
    assert [each.args[0] for each in wait.finish.take.call_args_list] == [LEADS, LEADS]
    assert stop._present_facts(watched).nodes.known == LEADS


def test_role_is_resolved_from_the_statuses(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    monkeypatch.setattr(roles, "ask_all", lambda config: (config, LEADS))
    assert roles.resolve_role(watched, "leader") == "n1"


def test_probe_says_whether_a_node_works(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    answers = iter([replace(LEADS["n1"], healthy=True), None])
    monkeypatch.setattr(health, "read_status", lambda _: next(answers))
    monkeypatch.setattr(health._Probe, "_ask", lambda *_: SimpleNamespace(result={"node": "n1", "cluster_id": 1}))
    assert health.check(watched, "n1", ready=False, timeout_s=0) == "n1 works"
    with pytest.raises(Unavailable, match="another version"):
        health.check(watched, "n1", ready=False, timeout_s=0)


def test_subscription_follows_a_member_that_has_moved(watched: Config) -> None:
    one = watched.node("n1")
    moved_to = watched.node("n2").client
    old = [one.peer, one.client, one.events]
    new = [one.peer, moved_to, one.events]
    subscriptions = Subscriptions(watched, [node.id for node in watched.nodes], ())
    try:
        subscriptions.meet([{"members": {"n1": new}, "former": {"n1": [old]}}])
    finally:
        subscriptions.close()
    assert subscriptions.config.node("n1").client == moved_to


def test_node_at_the_address_of_another_exchanges_places_with_it(watched: Config) -> None:
    one, two, three = (node.client for node in watched.nodes)
    assert [node.client for node in statuses._exchanged(watched, {"n1": "n2"}).nodes] == [two, one, three]


@pytest.mark.parametrize(("in_force", "remark"), [(2, ""), (1, " (enabled: 1)"), (None, " (not enabled)")])
def test_machine_shows_the_enabled_version_if_that_differs(in_force: int | None, remark: str) -> None:
    assert statuses._machine_text("jobs", MachineView(2, in_force)) == f"jobs version 2{remark}"


def test_keeper_passes_on_the_error_of_a_revocation() -> None:
    first: QuickFuture[None] = QuickFuture()
    call: Call[Any] = Call("kv", b"", bytes)
    call.set_exception(AccessDenied("revoked"))
    LeaseKeeper(Mock())._revoked(1, first, call)
    assert first.exception() is call.exception()


def test_keeper_passes_on_the_answer_to_a_keep_alive() -> None:
    keeper = LeaseKeeper(Mock())
    keeper._renewals = renewals = Mock()
    answered: Call[Any] = Call("kv", b"", bytes)
    answered.header = Header(7, 1)
    answered.set_result([2_000])
    failed: Call[Any] = Call("kv", b"", bytes)
    failed.set_exception(Unavailable("silent"))
    keeper._take_answer(answered, 5.0)
    keeper._take_answer(failed, 6.0)
    assert [each.args for each in renewals.answered.call_args_list] == [([2_000], 5.0, 7), (None, 6.0, 0)]


def test_wait_ends_while_the_clock_is_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    async def waits() -> bool:
        never = asyncio.get_running_loop().create_future()
        await wait_at_most(never, 0.01)
        return never.cancelled()

    monkeypatch.setattr(time, "monotonic", lambda: 1.0)
    assert asyncio.run(waits())


def test_increment_is_repeated_after_a_conflict(connect, monkeypatch: pytest.MonkeyPatch) -> None:
    data = DistDict(connect())
    monkeypatch.setattr(data, "_replace_value", write := Mock(side_effect=[None, 5]))
    assert (data.increment("a"), write.call_count) == (1, 2)


def test_only_a_node_that_answers_shows_that_its_job_has_ended() -> None:
    assert removal.has_ended_script(status("n2", "follower", 1, "n1"))
    assert not removal.has_ended_script(None)


def test_candidate_that_does_not_lead_cannot_proclaim(connect) -> None:
    assert not connect().election("a").proclaim(b"one")


def test_variable_that_replaces_only_a_default_is_no_drift(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    runs = Mock(Setting, beats_file=True)
    default = Mock(Setting, is_from_file=False, beats_file=False)
    monkeypatch.setattr(drift, "local_reports", lambda *_: {"n1": Report(watched.path, {})})
    monkeypatch.setattr(drift, "differences", lambda *_: [("log.level", runs, default)])
    assert drift.file_warnings(watched, LEADS) == {"n1": []}


def test_drift_is_added_to_the_nodes_that_answer(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    monkeypatch.setattr(drift, "job_warning", lambda _: "the jobs differ")
    found = drift.with_warnings(watched, LEADS | {"n2": None})
    assert (found["n1"].warnings, found["n2"]) == (["the jobs differ"], None)


def test_stopped_job_is_no_crash_loop() -> None:
    job = Mock(phase=notices.Phase.STOPPED, **{"facts.crashes.is_loop": True})
    assert notices._stage(Mock(), job) is notices.Stage.STOPPED
    job.phase = notices.Phase.STARTING
    assert notices._stage(Mock(), job) is notices.Stage.CRASH_LOOP


def test_session_wakes_for_a_new_watched_query() -> None:
    session = ClientSession(1.0)
    session.queue_of(QUERY_WATCHES, From.LEADER).append(Call(QUERY_WATCHES, b"", bytes, From.LEADER))
    assert session.wakes_at() == 0


def test_unknown_node_is_looked_up_at_those_that_answer(monkeypatch: pytest.MonkeyPatch, watched: Config) -> None:
    endpoint = watched.node("n3").client
    hello = SimpleNamespace(result={"node": "n2", "nodes": {"n4": endpoint}})
    monkeypatch.setattr(topology, "ask", lambda *_, **__: {"n1": None, "n2": hello})
    assert topology.Topology.of_one(watched, "n4").endpoints == {"n4": endpoint}


def test_watch_thread_does_not_wait_for_itself() -> None:
    watcher = Watcher(Mock())
    watcher._current.thread = threading.current_thread()
    watcher._behind.thread = other = Mock()
    watcher.join()
    other.join.assert_not_called()


@pytest.mark.parametrize("following", [[], [KeyValue(b"b", b"", 2, 2, 1)]])
def test_page_after_the_limit_only_tells_whether_there_is_more(following):
    wanted = [KeyValue(b"a", b"", 2, 2, 1)]
    pages = Pages(Range(b"a", b"z", limit=1, changed=(2, 0)))
    assert pages.add(Found(wanted, 2, True, b"b", 2, 1)) == wanted
    assert pages.add(Found(following, 0, False, None, 2, 1)) == []
    assert pages.next is None
    assert pages.found(wanted).more == bool(following)


@pytest.mark.parametrize(("second", "end"), [(b"yes", StopIteration), (None, TimeoutError)])
def test_until_ends_with_a_fitting_answer_or_a_timeout(second, end):
    class Answered(Following):
        def _other_than(self, answer, until):
            yield from ()
            return second

    program = Answered(Mock(), "jobs", b"query", bytes)._until(bool, 1)
    next(program)
    with pytest.raises(end, match="yes|no such answer"):
        program.send(b"")
