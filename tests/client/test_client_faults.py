"""Errors and retries of a client whose nodes refuse, do not answer, stop or lose its session."""

import itertools
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.client.fake_cluster import MUTE, SERVE, SWALLOW, FakeCluster
from tests.support.awaiting import ANSWER_S
from zraft.client.client import Client
from zraft.client.kv import KeyValueClient
from zraft.client.transport.failures import unavailable_error
from zraft.client.transport.route import Route
from zraft.client.transport.setbacks import NO_MAJORITY_ADVICE, Setback, may_lack_majority
from zraft.errors import OutcomeUnknown, SessionExpired, Unavailable
from zraft.wire import requests
from zraft.wire.requests import Outcome, Reply

Connect = Callable[..., Client]
SHORT_S = 0.15


def within(timeout_s: float, client: Client) -> KeyValueClient:
    """Set the timeout of later calls, after the calls that must not fail."""
    client._caller.connection.timeout_s = timeout_s
    return client.kv


def first_times(kind: type, count: int, behaviour: Any) -> Callable[..., Any]:
    """Return `behaviour` for the first `count` requests of a kind, then SERVE."""
    left = itertools.repeat(behaviour, count)
    return lambda _, request, __: next(left, SERVE) if isinstance(request, kind) else SERVE


# -- Unavailable: nothing happened -------------------------------------------------------------------------------------


def test_calls_without_a_connection_are_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    client = connect(timeout_s=SHORT_S)
    started = time.monotonic()
    futures = [client.kv.submit_put("a", b"1"), client.kv.submit_get("a")]
    for future in futures:
        with pytest.raises(Unavailable, match="n1 n2 n3: not connected.*nothing happened.*cluster up"):
            future.result()
    assert SHORT_S <= time.monotonic() - started < SHORT_S + 5


def test_waiting_for_a_connection_uses_no_processor_time(cluster: FakeCluster, connect: Connect) -> None:
    client = connect(timeout_s=0.5)
    started = time.process_time()
    with pytest.raises(Unavailable):
        client.kv.put("a", b"1")
    assert time.process_time() - started < 0.15


def test_error_names_endpoints_without_a_node(connect: Connect) -> None:
    kv = connect(endpoints=["tcp://127.0.0.1:1"], timeout_s=SHORT_S).kv
    with pytest.raises(Unavailable, match="tcp://127.0.0.1:1: not connected"):
        kv.get("a")


def test_missing_majority_names_each_reason_once() -> None:
    route, refusal = (
        Route(["n1", "n2", "n3", "n4", "n5"], 1.0),
        "this node does not lead, or is transferring leadership",
    )
    for node in ("n1", "n3", "n5"):
        route.unreachable(node, 0.0)
    for node in ("n2", "n4"):
        route.refused(node, None, refusal, 0.0)
    assert str(unavailable_error(route, 0.0)).endswith(
        f"(n1 n3 n5: not connected; n2 n4: does not lead); nothing happened; {NO_MAJORITY_ADVICE}"
    )
    route.refused("n4", "n4", refusal, 0.0)
    assert route.reasons().endswith("n2: does not lead; n4: does not lead, or is transferring leadership")


@pytest.mark.parametrize("refusal", ["not connected", "silent", "the name x cannot be looked up"])
def test_words_of_a_refusal_decide_nothing(refusal):
    route = Route(["n1"], 1.0)
    route.refused("n1", None, refusal, 0.0)
    assert may_lack_majority(unavailable_error(route, 0.0))


@pytest.mark.parametrize(
    ("setback", "advice"),
    [
        (Setback.NOT_CONNECTED, "cluster up"),
        (Setback.NAME_UNRESOLVED, "looked up"),
        (Setback.KEY_UNCHECKED, "on a node"),
    ],
)
def test_setback_chooses_the_advice(setback, advice):
    route = Route(["n1"], 1.0)
    route.unreachable("n1", 0.0, "any words", setback)
    error = unavailable_error(route, 0.0)
    assert str(error).endswith(advice) and not may_lack_majority(error)


def test_calls_that_all_nodes_refuse_are_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.get("a")
    cluster.leader = None
    kv = within(ANSWER_S, client)  # Enough time for several pauses, which double.
    for future in (kv.submit_put("a", b"1"), kv.submit_get("a")):
        with pytest.raises(Unavailable, match="n1 n2 n3: does not lead"):
            future.result()
    assert {seen.node for seen in cluster.of(requests.OpenSession)} == {"n1", "n2", "n3"}


def test_batch_that_is_always_refused_is_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.put("a", b"1")
    cluster.leader = None
    kv = within(SHORT_S, client)
    for _ in range(20):
        try:
            kv.put("a", b"2")
        except OutcomeUnknown:
            continue  # The time was up just when an attempt was under way.
        except Unavailable as error:
            assert "nothing happened" in str(error)
            break
    else:
        pytest.fail("20 refused commands, and the outcome of all is unknown")
    assert len(cluster.batches()) > 1


def test_unanswered_read_is_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.get("a")
    cluster.behaviour = lambda *_: SWALLOW
    with pytest.raises(Unavailable):
        within(SHORT_S, client).get("a")
    cluster.wait_for(lambda: len(cluster.of(requests.Queries)) > 1)


def test_command_without_a_session_is_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.get("a")
    cluster.behaviour = lambda *_: SWALLOW
    with pytest.raises(Unavailable):
        within(SHORT_S, client).put("a", b"1")
    cluster.wait_for(lambda: cluster.of(requests.OpenSession))
    assert not cluster.of(requests.Commands)


# -- OutcomeUnknown: applied once or never -----------------------------------------------------------------------------


def test_unanswered_command_is_unknown_outcome(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.put("a", b"1")
    kv = within(SHORT_S, client)
    cluster.behaviour = lambda _, request, __: MUTE if isinstance(request, requests.Commands) else SERVE
    started = time.monotonic()
    with pytest.raises(OutcomeUnknown, match="once or never"):
        kv.put("a", b"2")
    assert SHORT_S <= time.monotonic() - started < SHORT_S + 5


@pytest.mark.medium
@pytest.mark.usefixtures("brisk")
def test_later_refusals_do_not_settle_an_unanswered_command(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect(timeout_s=ANSWER_S).kv
    kv.put("a", b"1")
    cluster.behaviour = lambda _, request, __: MUTE if isinstance(request, requests.Commands) else SERVE
    future = kv.submit_put("a", b"2")
    cluster.wait_for(lambda: len(cluster.batches()) > 1)
    cluster.leader = None
    with pytest.raises(OutcomeUnknown):
        future.result()


@pytest.mark.usefixtures("brisk")
def test_abandoned_batch_is_not_applied_after_the_next(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.put("a", b"1")
    leader = cluster.nodes["n1"]
    leader.hold = True
    with pytest.raises(OutcomeUnknown):
        within(SHORT_S, client).put("a", b"2")
    kv = within(5, client)
    cluster.wait_for(lambda: leader.kept)
    overtaken, leader.kept = leader.kept, []
    leader.hold = False
    assert kv.put("a", b"3") == 2
    leader.kept = overtaken
    cluster.wait_for(lambda: not leader.kept and len(cluster.batches()) > 2)
    assert kv.get("a") == b"3"
    assert cluster.store.revision == 2


# -- expired sessions --------------------------------------------------------------------------------------------------


def test_session_that_expired_while_idle_is_replaced(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect().kv
    kv.put("a", b"1")
    with cluster.changed:
        cluster.machines.sessions.end(1)
    assert kv.put("a", b"2") == 2
    assert cluster.batches() == [(1, 1), (1, 2), (3 + 1, 1)]


@pytest.mark.usefixtures("brisk")
def test_session_that_expired_during_a_command_is_reported(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect().kv
    kv.put("a", b"1")
    cluster.behaviour = first_times(requests.Commands, 1, SWALLOW)
    future = kv.submit_put("a", b"2")
    cluster.wait_for(lambda: len(cluster.batches()) > 1)
    with cluster.changed:
        cluster.machines.sessions.end(1)
    with pytest.raises(SessionExpired, match="applied before that or never"):
        future.result()
    assert kv.put("a", b"3") == 2, "later calls open a new session"


# -- timeouts, invalid messages, closing -------------------------------------------------------------------------------


def test_calls_time_out_in_the_order_of_submission(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.leader = None
    kv = within(SHORT_S, connect())
    order: list[int] = []

    def note(number: int) -> None:
        with cluster.changed:
            order.append(number)
            cluster.changed.notify_all()

    for number in range(20):
        future = kv.submit_get("a") if number % 2 else kv.submit_put("a", b"")
        future.add_done_callback(lambda done, number=number: note(number if done.exception(0) else -1))
    cluster.wait_for(lambda: len(order) == 20)
    assert [number for number in order if number % 2] == list(range(1, 20, 2))
    assert [number for number in order if not number % 2] == list(range(0, 20, 2))


def test_invalid_answers_raise_and_the_client_continues(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect().kv
    kv.put("a", b"1")
    cluster.behaviour = lambda *_: Reply(0, Outcome.DONE, ["not bytes"])
    with pytest.raises(OutcomeUnknown, match="cannot be read"):
        kv.put("a", b"2")
    with pytest.raises(Unavailable, match="cannot be read"):
        kv.get("a")
    cluster.behaviour = lambda *_: Reply(0, Outcome.DONE, [])
    with pytest.raises(OutcomeUnknown, match="sent an invalid answer"):
        kv.put("a", b"2")
    cluster.behaviour = lambda *_: SERVE
    assert kv.put("a", b"3") == 2


def test_close_fails_calls_by_whether_they_were_sent(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    kv = client.kv
    kv.put("a", b"1")
    cluster.nodes["n1"].hold = True
    in_flight, reading = kv.submit_put("a", b"2"), kv.submit_get("a")
    cluster.wait_for(lambda: len(cluster.nodes["n1"].kept) > 1)
    with pytest.raises(KeyboardInterrupt), client:  # Ctrl-C does not wait for the writes.
        waiting = kv.submit_put("a", b"3")
        raise KeyboardInterrupt
    assert isinstance(in_flight.exception(0), OutcomeUnknown)
    assert isinstance(reading.exception(0), Unavailable)
    assert isinstance(waiting.exception(0), Unavailable)


@pytest.mark.processes
def test_program_ends_without_closing_its_client(cluster: FakeCluster) -> None:
    cluster.start()
    program = f"""
        from zraft import Client
        client = Client(endpoints=["{cluster.config.node("n1").client}"])
        print(client.kv.put("a", b"1"))
    """
    ended = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(program)], capture_output=True, text=True, timeout=20, check=False
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "1\n", "")
