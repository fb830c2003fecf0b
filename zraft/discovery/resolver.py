"""Resolves the DNS name of a cluster, and asks each address which node answers there.

Such a *lookup* takes time, so a thread does it: about once a second, as long as callers ask for the result. It
tells `wire.names` where each node is, and the sockets of the process follow. The DNS query has a thread of its own, so
a name server that does not answer does not stop the polling of known addresses.

`Resolver` runs the loop. In each round, `_DnsQueries` gets the addresses, and `_Questions` sends `Hello` to each, over
one `_Contact` per address. A `Sighting` is the answer at one address, and a `Lookup` has all of them.

A program may fork at any time, and the child inherits these objects without their threads. So threads, listeners and
queries are recorded with `this_process`, a number that differs in a child. `halt_unless` blocks a thread for ever if it
finds itself in another process than its own.
"""

import threading
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import closing
from math import inf

import zmq

from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.discovery.answers import RecentAnswers, is_exchange
from zraft.discovery.lookup import Lookup, Sighting, is_node_id
from zraft.errors import KeyRefused
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.system.host import halt_unless, this_process
from zraft.wire import names
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import FIRST_ANSWER_MAX_S, ROUND_TRIP_MAX_S, Channel, Connector, check_keys, may_be_refused
from zraft.wire.requests import Hello, Outcome
from zraft.wire.waiting import IN, OUT, Source, wait

EVERY_S = 1.0
"""The interval between the starts of two lookups."""
HURRIED_EVERY_S = 0.2
"""The shorter interval between lookups while a node or an answer is missing."""
HURRY_S = 10.0
"""How long after the last change that shorter interval applies."""
IDLE_S = 3.0
"""How long the lookups go on when nobody asks for them."""
RECENT_S = 2.0
"""The age up to which a lookup counts as current."""
LAST_ANSWERS_S = 0.1
"""How long the first lookup waits for more answers once a majority has answered. This delays a CLI command."""
ADDRESSES_MAX = 64
"""The most addresses that the DNS name may have; each takes a connection."""
REPEATS = 12
"""How often a DNS query is repeated at once after addresses were replaced, to detect partial answers."""
REPEATS_S = 0.2
"""The time after which no further repetition begins."""
NO_ANSWER = "the name server does not answer"


class Resolver:
    """Polls a DNS name and its nodes in the background. All threads share it; get it from `resolver_at`."""

    def __init__(self, name: str, port: int, keyring: Keyring | None) -> None:
        self.name = name
        self.port = port
        self.keyring = keyring
        self.newest: Lookup | None = None
        # When `newest` was made, and until when the lookups go on. Each call of `look` extends the latter.
        self._made_at = self._wanted_until = -inf
        self._dns = _DnsQueries(name)
        self.places: dict[NodeId, tuple[str, ...]] = {}
        """The addresses of each node. The dict is replaced when an address changes, and only then."""
        self.unlisted: tuple[NodeId, int] | None = None
        """For `Hello`: id and boot id of this process's node, if the name does not lead to it. That node sets it."""
        self._threads: dict[int, threading.Thread] = {}
        """The lookup thread of each process. No lock guards this: a fork would copy it locked."""
        self._listeners: dict[Callable[[], object], int] = {}
        """The callbacks to run after each lookup, each with the process that has registered it."""

    def __reduce__(self) -> tuple[Callable[..., Resolver], tuple[str, int, Keyring | None]]:
        return resolver_at, (self.name, self.port, self.keyring)

    def look(self) -> Lookup | None:
        """Return the newest lookup without blocking, and keep the background lookups running for some seconds."""
        self._wanted_until, process = monotonic() + IDLE_S, this_process()
        if process not in self._threads:
            thread = threading.Thread(
                target=self._run, args=(process,), name=f"zraft-resolver-{self.name}", daemon=True
            )
            # Several threads may get here at once. Only the one whose `setdefault` has stored its thread starts it.
            if self._threads.setdefault(process, thread) is thread and (failure := _start(thread)):
                del self._threads[process]
                if not self.is_recent:  # A listener may call `look` again at once, which must not publish again.
                    self._publish(dict.fromkeys(self._dns.addresses), failure)
        return self.newest

    def wait(self, after: Lookup | None, timeout_s: float) -> Lookup | None:
        """Wait for a newer lookup than `after`; return the newest lookup, also after a timeout."""
        until = monotonic() + timeout_s
        made = threading.Event()
        self.add_listener(made.set)
        try:
            while self.look() is after and (left_s := until - monotonic()) > 0:
                made.wait(min(left_s, HURRIED_EVERY_S))
                made.clear()
        finally:
            self.remove_listener(made.set)
        return self.newest

    def add_listener(self, listener: Callable[[], object]) -> None:
        """Register a quick callback, which the resolver's thread calls after each lookup."""
        self._listeners[listener] = this_process()

    def remove_listener(self, listener: Callable[[], object]) -> None:
        """Unregister a callback of `add_listener`."""
        self._listeners.pop(listener, None)

    @property
    def is_recent(self) -> bool:
        """Whether the newest lookup is younger than `RECENT_S`."""
        return monotonic() < self._made_at + RECENT_S

    def recent(self) -> Lookup:
        """Return a recent lookup, waiting for one if needed. A slow name server can delay the first by seconds."""
        before = self.newest
        found = self.look() if self.is_recent else self.wait(before, names.SLOW_ANSWER_S + 2 * FIRST_ANSWER_MAX_S)
        return found or Lookup(0, {}, NO_ANSWER)

    def stop(self) -> None:
        """Stop the background lookups until the next one is wanted, and wait until their sockets are closed."""
        self._wanted_until = -inf
        if (thread := self._threads.get(this_process())) is not None:
            thread.join()

    def _run(self, process: int) -> None:
        """Make lookups until none is wanted any more; this is the thread of the process `process`."""
        halt_unless(process)
        try:
            with closing(_Questions(self.port + 1, self.keyring)) as questions:
                self._resolve_while_wanted(questions, process)
        except zmq.ZMQError as error:  # Such as too many open files.
            self._publish(dict.fromkeys(self._dns.addresses), f"its addresses cannot be asked: {error.strerror}")
            time.sleep(EVERY_S)
        finally:
            halt_unless(process)
            del self._threads[process]

    def _resolve_while_wanted(self, questions: _Questions, process: int) -> None:
        changed_at = monotonic()
        while (began := monotonic()) < self._wanted_until:
            before = self.newest
            failure = self._dns.renew()
            halt_unless(process)
            answers = questions.ask(self._dns.addresses, Hello(0, self.unlisted), is_first=not self.is_recent)
            lookup = self._publish(answers, failure, questions.obstacle, questions.refusal)
            if before is None or _outline(before) != _outline(lookup):
                changed_at = began
            is_settled = _is_complete(lookup) or began > changed_at + HURRY_S
            interval_s = EVERY_S if is_settled else HURRIED_EVERY_S
            until = began + interval_s
            while (left_s := min(until, self._wanted_until) - monotonic()) > 0:
                questions.listen(left_s)

    def _publish(
        self, answers: dict[str, Sighting | None], failure: str, obstacle: str = "", refusal: str = ""
    ) -> Lookup:
        """Make a lookup of these answers the newest one, and call the listeners."""
        self._place(answers)
        number = self.newest.number + 1 if self.newest else 1
        lookup = self.newest = Lookup(number, answers, failure, obstacle, refusal, self._dns.answers.are_partial)
        self._made_at = monotonic()
        for listener, process in self._listeners.copy().items():
            if process == this_process():
                listener()
        return lookup

    def _place(self, answers: dict[str, Sighting | None]) -> None:
        """Update the addresses of each node in `places` and in `names`.

        A node is where it has answered. Otherwise it is where other nodes report it, or else where it was before.
        """
        # Start from the old addresses, without those at which some node has answered now.
        places = {node: tuple(each for each in at if not answers.get(each)) for node, at in self.places.items()}
        # An address that others report replaces them, unless one of the old ones is still among the name's addresses.
        for node, address in _reported_addresses(answers).items():
            if not any(each in answers for each in places.get(node, ())):
                places[node] = (address,)
        # The addresses at which a node has answered itself take precedence over both.
        answered_at: dict[NodeId, tuple[str, ...]] = {}
        for address, sighting in answers.items():
            if sighting is not None:
                answered_at[sighting.node] = (*answered_at.get(sighting.node, ()), address)
        for node, addresses in (places | answered_at).items():
            if node in answered_at or addresses != self.places.get(node):
                names.place(node, self.name, addresses, self)
        places = {node: addresses for node, addresses in (places | answered_at).items() if addresses}
        self.places = self.places if places == self.places else places


_resolvers: dict[object, Resolver] = {}


def resolver_at(name: str, port: int, keyring: Keyring | None) -> Resolver:
    """Return this process's shared resolver for a DNS name, the first of its nodes' three ports, and keys."""
    keys = None if keyring is None else (keyring.own.public, keyring.servers, keyring.source)
    found = _resolvers.setdefault((name, port, keys), Resolver(name, port, keyring))
    names.finders.setdefault(name, found)
    return found


def resolver_of(config: Config) -> Resolver:
    """Return the resolver for a configuration with `discovery.dns`; raises like `keyring_of`."""
    assert config.discovery.dns is not None, "the nodes are listed"
    return resolver_at(config.discovery.dns, config.discovery.port, keyring_of(config))


def _reported_addresses(answers: dict[str, Sighting | None]) -> dict[NodeId, str]:
    """Return the addresses that nodes report for members, except those at which a node has answered.

    The name server of another node may know more than ours. The leader's report takes precedence.
    """
    reported: dict[NodeId, str] = {}
    for sighting in sorted(filter(None, answers.values()), key=lambda each: (each.leads, each.node)):
        for node, endpoint in sighting.members.items():
            address = names.address_in(endpoint)
            if address is not None and not answers.get(address):
                reported[node] = address
    return reported


def _outline(lookup: Lookup) -> object:
    """Return the parts of a lookup that tell whether anything has changed since another one."""
    return lookup.failure, {at: each and (each.node, each.cluster_id) for at, each in lookup.answers.items()}


def _is_complete(lookup: Lookup) -> bool:
    """Return whether each address has a node of a cluster, and each member has an address."""
    found = lookup.answers.values()
    seen = {each.node for each in found if each is not None}
    return not lookup.failure and all(each and each.cluster_id and seen >= each.members.keys() for each in found)


def _start(thread: threading.Thread) -> str:
    """Start a thread; return an error message, or "" on success."""
    try:
        thread.start()
    except RuntimeError:
        return "the limit of processes and threads is reached"
    return ""


_Outcome = list[tuple[str, ...]] | str
"""The answers to a DNS query and its repetitions, or an error message."""


class _DnsQueries:
    """Runs the DNS queries for a name in a thread, one at a time."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.addresses: tuple[str, ...] = ()
        """The name's addresses after the last successful query."""
        self.answers = RecentAnswers()
        self._running: tuple[int, threading.Thread, list[_Outcome]] | None = None
        """The query in flight: its process, its thread, and the list that receives its outcome."""
        self._asked_at = -inf

    def renew(self) -> str:
        """Resolve the name again; return an error message, or "" on success.

        If the name server is slow, the query stays in flight. The next call uses its answer, unless that call comes
        more than `IDLE_S` later.
        """
        is_outdated = monotonic() > self._asked_at + IDLE_S
        # Start a query if there is none, if it is that of the parent before a fork, or if its outcome is too old.
        if self._running is None or self._running[0] != this_process() or (self._running[2] and is_outdated):
            outcome: list[_Outcome] = []
            thread = threading.Thread(target=self._run, args=(outcome,), name=f"zraft-lookup-{self._name}", daemon=True)
            if failure := _start(thread):
                return failure
            self._running = this_process(), thread, outcome
            thread.join(ROUND_TRIP_MAX_S if self.addresses else names.SLOW_ANSWER_S)
        self._asked_at = monotonic()
        _, _, outcome = self._running
        if not outcome:  # The thread has yet to append its one item.
            return NO_ANSWER
        self._running = None
        if isinstance(outcome[0], str):
            return outcome[0]
        for answer in outcome[0]:
            self.answers.add(answer, self._asked_at)
        if len(found := self.answers.addresses) > ADDRESSES_MAX:
            return f"it has {len(found)} addresses, and a cluster may have {ADDRESSES_MAX}"
        self.addresses = found
        return ""

    def _run(self, outcome: list[_Outcome]) -> None:
        """Query the name server, in a thread. Repeat that if the answer may be partial, to find out quickly."""
        until = monotonic() + REPEATS_S
        try:
            answers = [names.look_up(self._name)]
            is_doubtful = not self.answers.are_partial and is_exchange(self.answers.newest, answers[0])
            while is_doubtful and len(answers) <= REPEATS and monotonic() < until:
                answers.append(names.look_up(self._name))
        except OSError as error:
            outcome.append(error.strerror or str(error))
        else:
            outcome.append(answers)


class _Contact(Channel):
    """The connection over which one address is asked which node runs there."""

    question = Hello(0)
    is_due = False
    """Whether the `Hello` request still has to be sent."""
    silent_since: float | None = None
    """When the oldest unanswered request was due; None if all are answered."""
    answer: Sighting | None = None
    """The newest answer from this address that no lookup has used yet."""

    def advance(self) -> None:
        """Send a pending `Hello` if there is a connection, and read the answers."""
        # A broken connection loses an unanswered request, so that is sent again.
        if self.take_reports() and self.silent_since is not None:
            self.is_due = True
        if self.is_due and self.send(self.question):
            self.is_due = False
        for reply in self.replies():
            hello = reply.result
            if reply.outcome == Outcome.DONE and isinstance(hello, dict) and is_node_id(hello.get("node")):
                self.answer = Sighting(hello["node"], self.cluster_id, hello, self.boot_id)
                self.silent_since = None


class _Questions:
    """Sends `Hello` to the client port at each address. Connections are kept, since a handshake takes milliseconds."""

    def __init__(self, port: int, keyring: Keyring | None) -> None:
        self._port = port
        self._connector = Connector("surveyor", 0, keyring)
        self._contacts: dict[str, _Contact] = {}

    def close(self) -> None:
        self._connector.close()

    @property
    def obstacle(self) -> str:
        """Why handshakes fail at some address; empty if none does."""
        return max((each.failures.trouble for each in self._contacts.values()), default="")

    @property
    def refusal(self) -> str:
        """The message of `KeyRefused` if no address accepts this process's key; otherwise empty."""
        try:
            check_keys(self._contacts.values())
        except KeyRefused as error:
            return str(error)
        return ""

    def ask(self, addresses: Collection[str], question: Hello, *, is_first: bool) -> dict[str, Sighting | None]:
        """Return which node answers at each address. A late answer to the last call counts, if no newer one comes.

        `is_first` says that there is no recent lookup, so a caller may be waiting. The wait is then cut short once a
        majority has answered, and is extended for a slow first answer.
        """
        began = monotonic()
        self._connect(addresses, began)
        contacts = self._contacts.values()
        for contact in contacts:
            contact.question = question
            contact.is_due = True
            contact.silent_since = contact.silent_since or began
        until = began + ROUND_TRIP_MAX_S
        while any(each.silent_since for each in contacts) and (left_s := until - monotonic()) > 0:
            self.listen(left_s)
            if is_first and _has_majority(each.answer for each in contacts):
                until = min(until, monotonic() + LAST_ANSWERS_S)
            # The usual wait is over, but a first answer may take longer.
            elif is_first and until <= monotonic() < began + FIRST_ANSWER_MAX_S:
                until = monotonic() + self._patience_s()
        answers = {address: self._contacts[address].answer for address in addresses}
        for contact in contacts:
            contact.answer = None
        return answers

    def _patience_s(self) -> float:
        """Return how much longer to wait for first answers: the network may be slow, or a key refusal unconfirmed."""
        contacts = self._contacts.values()
        if self.refusal:
            return 0.0
        if may_be_refused(contacts):
            return RENEW_S
        return max(each.until_silent_s() if each.silent_since else 0.0 for each in contacts)

    def listen(self, timeout_s: float) -> None:
        """Wait a moment for answers and connections, and handle them."""
        sources: list[tuple[Source, int]] = []
        for each in self._contacts.values():
            sources += [(each.socket, IN | (OUT if each.is_due else 0)), (each.monitor, IN)]
        is_failing = any(each.failures.is_failing for each in self._contacts.values())
        if sources:
            wait(sources, min(timeout_s, RENEW_S if is_failing else HURRIED_EVERY_S))
        else:
            time.sleep(min(timeout_s, HURRIED_EVERY_S))
        for each in self._contacts.values():
            each.advance()

    def _connect(self, addresses: Collection[str], now: float) -> None:
        """Keep one connection for each address. A silent one is replaced: its host may have lost that address."""
        for address, contact in list(self._contacts.items()):
            is_silent = now > (contact.silent_since or now) + FIRST_ANSWER_MAX_S and not contact.failures.is_failing
            if address not in addresses or is_silent:
                self._contacts.pop(address).close()
        for address in addresses:
            if address not in self._contacts:
                self._contacts[address] = _Contact(self._connector, names.with_address(f":{self._port}", address))


def _has_majority(answers: Iterable[Sighting | None]) -> bool:
    """Return whether most members of some cluster are among those that have answered."""
    found = {each.node: each for each in answers if each is not None}
    return any(2 * len(each.members.keys() & found) > len(each.members) for each in found.values())
