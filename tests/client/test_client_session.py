"""`ClientSession` and `Route` without sockets, threads or a clock: times and answers are arguments."""

import itertools

import msgspec
import pytest

from zraft.client.calls.call import Call
from zraft.client.transport.batches import BATCH_COUNT_MAX
from zraft.client.transport.retries import BACKOFF_UPPER_S, PendingRequest
from zraft.client.transport.route import Route
from zraft.client.transport.session import ClientSession
from zraft.errors import KeyRefused, OutcomeUnknown, SessionExpired, Unavailable
from zraft.machines.kv.commands import LEASE_TIMES
from zraft.wire import requests
from zraft.wire.requests import Answer, From, Outcome, Reply

IDS = itertools.count(1)
PATIENCE_S = 1.0


class Talk:
    """A session, with a clock and answers set by the test."""

    def __init__(self) -> None:
        self.session = ClientSession(PATIENCE_S)
        self.session.set_nodes(["n1", "n2"])
        self.now = 0.0

    def write(self, command: bytes, deadline: float = 100.0) -> Call:
        call = Call("m", command, bytes)
        call.deadline = deadline
        self.session.writes.append(call)
        return call

    def send(self, node: str = "n1") -> tuple[int, PendingRequest]:
        """Send the only request that is due."""
        (request,) = self.session.due(self.now)
        id = next(IDS)
        self.session.sent(request, id, node, self.now)
        return id, request

    def due(self) -> bool:
        return any(True for _ in self.session.due(self.now))

    def receive(
        self, id: int, outcome: Outcome, result: object = None, node: str = "n1", leader: str | None = None
    ) -> None:
        self.session.received(node, Reply(id, outcome, result, leader), self.now)

    def open(self, session: int = 1) -> None:
        self.receive(self.send()[0], Outcome.DONE, session)

    def at(self, now: float) -> None:
        self.now = now
        self.session.expire(now)


@pytest.fixture
def talk() -> Talk:
    """Return a session with two nodes, at time 0."""
    return Talk()


def batch_of(request: PendingRequest) -> requests.Batch:
    return msgspec.msgpack.decode(request.batch, type=requests.Batch)


def done(*values: bytes) -> list[bytes]:
    return [bytes([Answer.DONE]) + value for value in values]


def test_calls_of_a_batch_expire_one_by_one(talk: Talk) -> None:
    first, second, third = talk.write(b"1", 5.0), talk.write(b"2", 6.0), talk.write(b"3", 7.0)
    talk.open()
    id, _ = talk.send()
    assert talk.session.wakes_at() == PATIENCE_S
    talk.at(5.0)
    assert isinstance(first.exception(0), OutcomeUnknown)
    assert not second.done()
    talk.at(6.0)
    assert isinstance(second.exception(0), OutcomeUnknown)
    talk.receive(id, Outcome.DONE, done(b"a", b"b", b"c"))
    assert third.result(0) == b"c"


def test_calls_under_way_fail_before_queued_ones(talk: Talk) -> None:
    first = talk.write(b"1", 5.0)
    talk.open()
    talk.send()
    second = talk.write(b"2", 5.0)
    failed: list[Call] = []
    for call in (second, first):
        call.add_done_callback(failed.append)  # type: ignore[arg-type]
    talk.at(6.0)
    assert failed == [first, second]


def test_refused_attempts_leave_the_outcome_known(talk: Talk) -> None:
    call = talk.write(b"1", 5.0)
    talk.open()
    silent, _ = talk.send("n1")
    talk.at(PATIENCE_S)
    talk.receive(talk.send("n2")[0], Outcome.REFUSED, node="n2")
    talk.receive(silent, Outcome.REFUSED)
    talk.at(5.0)
    assert isinstance(call.exception(0), Unavailable)


def test_batch_is_not_sent_again_with_a_call_that_has_failed(talk: Talk) -> None:
    """Its caller was told that nothing happened, so it must not happen with the others of the batch."""
    first, second = talk.write(b"1", 5.0), talk.write(b"2", 9.0)
    talk.open()
    talk.receive(talk.send()[0], Outcome.REFUSED)
    talk.at(5.0)
    assert isinstance(first.exception(0), Unavailable)
    id, request = talk.send("n2")
    assert batch_of(request) == requests.Batch(1, 2, "m", [b"2"])
    talk.receive(id, Outcome.DONE, done(b"b"), node="n2")
    assert second.result(0) == b"b"


def test_expired_session_with_an_open_attempt_is_reported(talk: Talk) -> None:
    call = talk.write(b"1")
    talk.open()
    talk.send("n1")
    talk.at(PATIENCE_S)
    talk.receive(talk.send("n2")[0], Outcome.SESSION_EXPIRED, node="n2")
    assert isinstance(call.exception(0), SessionExpired)


def test_expired_session_without_open_attempts_is_replaced(talk: Talk) -> None:
    calls = [talk.write(b"1"), talk.write(b"2")]
    talk.open(1)
    talk.receive(talk.send()[0], Outcome.SESSION_EXPIRED)
    later = talk.write(b"3")
    talk.open(9)
    id, request = talk.send()
    assert batch_of(request) == requests.Batch(9, 1, "m", [b"1", b"2", b"3"])
    talk.receive(id, Outcome.DONE, done(b"a", b"b", b"c"))
    assert [call.result(0) for call in [*calls, later]] == [b"a", b"b", b"c"]


def test_batch_after_an_abandoned_one_has_a_higher_sequence(talk: Talk) -> None:
    talk.write(b"1", 2.0)
    talk.open()
    abandoned, _ = talk.send()
    talk.at(2.0)
    following = talk.write(b"2")
    id, request = talk.send()
    assert batch_of(request) == requests.Batch(1, 2, "m", [b"2"])
    talk.receive(abandoned, Outcome.DONE, done(b"late"))
    assert not following.done()
    talk.receive(id, Outcome.DONE, done(b"b"))
    assert following.result(0) == b"b"


def test_commands_for_other_machines_form_another_batch(talk: Talk) -> None:
    talk.write(b"1")
    talk.session.writes.append(Call("other", b"2", bytes))
    talk.open()
    id, request = talk.send()
    assert batch_of(request).machine == "m"
    talk.receive(id, Outcome.DONE, done(b""))
    assert batch_of(talk.send()[1]) == requests.Batch(1, 2, "other", [b"2"])


def test_deferred_queries_precede_newer_ones(talk: Talk) -> None:
    calls = [Call("m", b"%d" % number, bytes, From.LEADER) for number in range(4)]
    talk.session.queue_of("m", From.LEADER).extend(calls[:3])
    id, _ = talk.send()
    talk.session.queue_of("m", From.LEADER).append(calls[3])
    deferred = bytes([Answer.DEFERRED])
    talk.receive(id, Outcome.DONE, [*done(b"a"), deferred, deferred])
    id, request = talk.send()
    assert [call.payload for call in request.calls] == [b"1", b"2", b"3"]
    talk.receive(id, Outcome.DONE, done(b"b", b"c", b"d"))
    assert [call.result(0) for call in calls] == [b"a", b"b", b"c", b"d"]


def test_batches_of_queries_shrink_after_a_deferral_and_grow_again(talk: Talk) -> None:
    talk.session.queue_of("m", From.LEADER).extend(Call("m", b"", bytes, From.LEADER) for _ in range(200))
    talk.receive(talk.send()[0], Outcome.DONE, done(b"") * 10 + [bytes([Answer.DEFERRED])] * 190)
    for count in (20, 40, 80, 50):
        id, request = talk.send()
        assert len(request.calls) == count
        talk.receive(id, Outcome.DONE, done(b"") * count)


def test_request_is_due_after_a_connection(talk: Talk) -> None:
    talk.write(b"1")
    (request,) = talk.session.due(0.0)
    request.wait_for_connection(0.0)
    assert talk.session.needs_connection
    assert not talk.due()
    talk.session.connected(0.0)
    assert talk.due()
    assert not talk.session.needs_connection


def test_has_new_reports_calls_that_can_be_sent(talk: Talk) -> None:
    assert not talk.session.has_new
    talk.write(b"1")
    assert talk.session.has_new
    opening, _ = talk.send()
    assert not talk.session.has_new, "the call waits for the session"
    talk.receive(opening, Outcome.DONE, 1)
    assert talk.session.has_new
    talk.send()
    talk.write(b"2")
    assert not talk.session.has_new, "the call waits for the batch under way"
    talk.session.queue_of("m", From.LEADER).append(Call("m", b"3", bytes, From.LEADER))
    assert talk.session.has_new


def test_refusals_cause_growing_pauses(talk: Talk) -> None:
    talk.write(b"1")
    waits = []
    for _ in range(10):
        talk.receive(talk.send()[0], Outcome.REFUSED)
        assert not talk.due()
        at = talk.session.wakes_at()
        assert at is not None
        waits.append(at - talk.now)
        talk.at(at)
    assert waits[0] < 0.006
    assert BACKOFF_UPPER_S / 2 <= waits[-1] <= BACKOFF_UPPER_S


def test_circular_hints_cause_a_pause(talk: Talk) -> None:
    talk.write(b"1")
    followed = []
    for node, other in [("n1", "n2"), ("n2", "n1")] * 3:
        talk.receive(talk.send(node)[0], Outcome.REFUSED, node=node, leader=other)
        followed.append(talk.due())
        if not talk.due():
            talk.at(talk.session.wakes_at() or 0.0)
    assert followed == [True, True, False] * 2


def test_session_without_calls_is_not_opened(talk: Talk) -> None:
    call = talk.write(b"1", 2.0)
    talk.send()
    talk.at(2.0)
    assert isinstance(call.exception(0), Unavailable)
    talk.at(4.0)
    assert not talk.due()
    assert talk.session.wakes_at() is None


def test_broken_connection_ends_its_attempts(talk: Talk) -> None:
    talk.write(b"1")
    talk.send("n1")
    talk.session.disconnected("n2", 0.0)
    assert not talk.due()
    talk.session.disconnected("n1", 0.0)
    assert talk.due()
    assert talk.session.route.order(0.0, "n1")[0] == "n2"


def test_silent_node_is_avoided_despite_hints() -> None:
    route = Route(["n1", "n2", "n3"], suspicion_s=1.0)
    route.silent("n1", 0.0)
    assert route.refused("n2", "n1", "", 0.5) is False
    assert route.order(0.5, "n2") == ["n3", "n2", "n1"]
    assert route.order(1.0, "n2") == ["n1", "n3", "n2"]


def test_nodes_are_asked_in_turn_without_a_leader() -> None:
    route = Route(["n1", "n2", "n3"], suspicion_s=1.0)
    asked = []
    for _ in range(6):
        asked.append(route.order(0.0, asked[-1] if asked else None)[0])
        route.asked(asked[-1])
        route.refused(asked[-1], None, "", 0.0)
    assert asked == ["n1", "n2", "n3"] * 2


class TestReadsThatAnyNodeMayAnswer:
    def ask(self, talk: Talk, source: From, query: bytes = b"q") -> Call:
        call = Call("m", query, bytes, source)
        call.deadline = 100.0
        talk.session.queue_of("m", From.ANY).append(call)
        return call

    def test_followers_are_preferred(self, talk: Talk) -> None:
        talk.session.route.served("n1")
        self.ask(talk, From.STALE)
        (request,) = talk.session.due(0.0)
        assert talk.session.order(request, 0.0) == ["n2", "n1"]
        assert request.message.source == From.STALE

    def test_answer_does_not_identify_the_leader(self, talk: Talk) -> None:
        talk.session.route.served("n1")
        call = self.ask(talk, From.ANY)
        id, _ = talk.send("n2")
        talk.receive(id, Outcome.DONE, done(b"x"), node="n2", leader="n1")
        assert call.result(0) == b"x"
        assert talk.session.route.leader == "n1"
        assert not talk.session.is_busy

    def test_refused_read_is_sent_to_another_node(self, talk: Talk) -> None:
        talk.session.route.served("n1")
        call = self.ask(talk, From.ANY)
        id, request = talk.send("n2")
        talk.receive(id, Outcome.REFUSED, node="n2")
        assert not talk.due()
        talk.now += BACKOFF_UPPER_S
        assert talk.session.order(request, talk.now) == ["n1", "n2"], "the node that refused comes last"
        assert talk.session.route.leader == "n1"
        id, _ = talk.send("n1")
        talk.receive(id, Outcome.DONE, done(b"x"))
        assert call.result(0) == b"x"

    def test_sources_do_not_share_a_batch(self, talk: Talk) -> None:
        self.ask(talk, From.ANY)
        self.ask(talk, From.STALE)
        (request,) = talk.session.due(0.0)
        assert len(request.calls) == 1

    def test_reads_expire_and_fail_on_close(self, talk: Talk) -> None:
        late, closed = self.ask(talk, From.ANY), self.ask(talk, From.STALE)
        talk.send("n2")
        talk.at(100.0)
        assert isinstance(late.exception(0), Unavailable)
        assert isinstance(closed.exception(0), Unavailable)
        last = self.ask(talk, From.ANY)
        talk.send("n2")
        talk.session.close()
        assert isinstance(last.exception(0), Unavailable)


# -- what is known of a command when the client gives up -----------------------------------------------------------------


def attempt_that_ends(talk: Talk, how: str) -> Call:
    """Send a command to n1; the attempt ends as `how` says, and the next one is due."""
    call = talk.write(b"x", deadline=50.0)
    talk.open()
    id, _ = talk.send("n1")
    if how in ("refused", "unknown"):
        talk.receive(id, Outcome.REFUSED if how == "refused" else Outcome.UNKNOWN)
    elif how == "disconnected":
        talk.session.disconnected("n1", talk.now)
    talk.at(talk.now + PATIENCE_S + 5.0)
    return call


ENDINGS = [("refused", False), ("unknown", True), ("unanswered", True), ("disconnected", True)]


@pytest.mark.parametrize(("how", "may_be_applied"), ENDINGS)
def test_command_that_may_be_applied_is_not_repeated(talk: Talk, how: str, may_be_applied: bool) -> None:
    call = attempt_that_ends(talk, how)
    talk.receive(talk.send("n2")[0], Outcome.SESSION_EXPIRED, node="n2")
    if may_be_applied:
        assert not talk.session.writes
        assert isinstance(call.exception(0), SessionExpired)
    else:
        assert [*talk.session.writes] == [call]


@pytest.mark.parametrize(("how", "may_be_applied"), ENDINGS)
def test_outcome_of_command_that_may_be_applied_is_unknown(talk: Talk, how: str, may_be_applied: bool) -> None:
    call = attempt_that_ends(talk, how)
    talk.receive(talk.send("n2")[0], Outcome.REFUSED, node="n2")
    talk.at(51.0)
    assert isinstance(call.exception(0), OutcomeUnknown if may_be_applied else Unavailable)


def test_deferred_commands_go_first_into_the_next_batch(talk: Talk) -> None:
    calls = [talk.write(b"%d" % number) for number in range(5)]
    talk.open()
    id, _ = talk.send()
    calls.append(talk.write(b"later"))
    talk.receive(id, Outcome.DONE, done(b"a") + [bytes([Answer.DEFERRED])] * 4)
    for sequence, commands in enumerate(([b"1", b"2"], [b"3", b"4", b"later"]), 2):
        id, request = talk.send()
        assert (batch_of(request).sequence, batch_of(request).commands) == (sequence, commands)
        talk.receive(id, Outcome.DONE, done(*commands))
    assert [call.result(0) for call in calls] == [b"a", b"1", b"2", b"3", b"4", b"later"]


def test_deferred_command_that_times_out_has_not_happened(talk: Talk) -> None:
    talk.write(b"first", 1.0)
    call = talk.write(b"second", 1.0)
    talk.open()
    talk.receive(talk.send()[0], Outcome.DONE, [*done(b""), bytes([Answer.DEFERRED])])
    talk.at(2.0)
    assert type(call.exception(0)) is Unavailable


def test_keep_alive_waits_for_no_other_request(talk: Talk) -> None:
    """It goes to the node that has answered the last one, although that is silent to a read."""

    def submit(machine: str) -> None:
        talk.session.queue_of(machine, From.LEADER).append(Call(machine, b"", bytes, From.LEADER))

    submit(LEASE_TIMES)
    talk.receive(talk.send()[0], Outcome.DONE, done(b""))
    submit("kv")
    talk.send()
    submit("kv")
    talk.at(PATIENCE_S)
    submit(LEASE_TIMES)
    due = [(each.message.machine, talk.session.order(each, talk.now)[0]) for each in talk.session.due(talk.now)]
    assert due == [(LEASE_TIMES, "n1"), ("kv", "n2")]


@pytest.mark.parametrize(
    ("answered_at", "disconnects", "blames_load"), [(4.0, False, True), (2.9, False, False), (4.0, True, False)]
)
def test_timeout_behind_own_calls_names_busy_leader(
    talk: Talk, answered_at: float, disconnects: bool, blames_load: bool
) -> None:
    _, sent = talk.write(b"1", 5.0), talk.write(b"2", 5.0)
    talk.open()
    id, _ = talk.send()
    talk.now = answered_at
    talk.receive(id, Outcome.DONE, [*done(b""), bytes([Answer.DEFERRED])])
    talk.send()
    queued = talk.write(b"3", 5.0)
    if disconnects:
        talk.session.route.disconnected("n1", talk.now)
    talk.at(5.0)
    errors = [sent.exception(0), queued.exception(0)]
    assert [type(error) for error in errors] == [OutcomeUnknown, Unavailable]
    assert ["the leader n1 is busy with earlier calls" in str(error) for error in errors] == [blames_load] * 2


def test_timeout_after_all_was_answered_blames_no_load(talk: Talk) -> None:
    talk.write(b"1")
    talk.open()
    talk.receive(talk.send()[0], Outcome.DONE, done(b""))
    late = talk.write(b"2", 0.5)
    talk.at(0.5)
    assert "is a majority of the nodes up?" in str(late.exception(0))


@pytest.mark.parametrize(("was_silent", "error"), [(False, KeyRefused), (True, OutcomeUnknown)])
def test_denial_says_that_nothing_happened_only_if_no_attempt_is_open(
    talk: Talk, was_silent: bool, error: type
) -> None:
    call = talk.write(b"a")
    talk.open()
    if was_silent:
        talk.send()
        talk.at(PATIENCE_S)
    talk.session.received("n2", Reply(talk.send("n2")[0], Outcome.DENIED, message=requests.REVOKED), talk.now)
    assert type(call.exception(0)) is error and not talk.due()


def test_client_whose_file_has_a_new_key_opens_a_new_session(talk: Talk) -> None:
    call = talk.write(b"a")
    talk.open()
    talk.session.received("n1", Reply(talk.send()[0], Outcome.DENIED, message=requests.FOREIGN_SESSION), talk.now)
    talk.open(2)
    talk.receive(talk.send()[0], Outcome.DONE, [bytes([Answer.DONE])])
    assert call.result(0) == b""


@pytest.mark.parametrize(
    ("waiting", "last", "is_ahead"),
    [
        (BATCH_COUNT_MAX, Answer.DONE, True),
        (BATCH_COUNT_MAX - 1, Answer.DONE, False),
        (BATCH_COUNT_MAX, Answer.DEFERRED, False),
    ],
)
def test_full_batch_is_sent_before_the_callbacks_of_the_one_before(
    talk: Talk, waiting: int, last: Answer, is_ahead: bool
) -> None:
    first, _ = talk.write(b"1"), talk.write(b"2")
    talk.open()
    id, _ = talk.send()
    for _ in range(waiting):
        talk.write(b"later")
    sent, seen = [], []
    first.add_done_callback(lambda _: seen.extend(sent))
    reply = Reply(id, Outcome.DONE, [*done(b"one"), bytes([last])], None)
    talk.session.received("n1", reply, 0.0, lambda now: sent.append(talk.send()[1]))
    assert first.result(0) == b"one" and len(seen) == is_ahead
    following = batch_of(sent[0] if is_ahead else talk.send()[1])
    assert following.commands[0] == (b"2" if last == Answer.DEFERRED else b"later") and not talk.due()


def test_interrupt_while_a_batch_is_sent_ahead_leaves_no_call_open(talk: Talk) -> None:
    first = talk.write(b"1")
    talk.open()
    id, _ = talk.send()
    later = [talk.write(b"later") for _ in range(BATCH_COUNT_MAX)]

    def interrupted(now: float) -> None:
        talk.send()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        talk.session.received("n1", Reply(id, Outcome.DONE, done(b"one"), None), 0.0, interrupted)
    talk.session.restart()
    assert all(isinstance(each.exception(0), OutcomeUnknown) for each in (first, *later))


def test_route_names_the_leader_while_only_followers_answer() -> None:
    route = Route(["n1", "n2"], suspicion_s=1.0)
    route.endpoints = {"n1": "ipc:///n1"}
    route.unreachable("n1", 0.0)
    route.refused("n2", None, "", 0.0)
    assert not route.unreached_leader()
    route.refused("n2", "n1", "", 0.0)
    assert "only followers, not their leader n1 at ipc:///n1" in route.unreached_leader()
    route.disconnected("n2", 0.0)
    assert not route.unreached_leader()
