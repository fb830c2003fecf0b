"""Fault injection: causes the faults of a plan at random times, and counts them.

`Nemesis`, named as in Jepsen, causes the faults. `Operator` changes the membership. A *span* is the random duration of
one fault, from 0.3 to 6 election timeouts.

* `plan.FAULTS` describes each kind of fault. The method for a kind returns whether the fault was possible.
* `context.hits` counts how often each kind has happened.
* A *notice* is the message with which a guard proves that its script lease has ended.
* `simulation.restoring` names the one node that has lost its data and is not a voter again yet.
* An event that has become obsolete returns `STALE`, so that the timeline does not count it.
"""

from collections.abc import Callable
from functools import partial
from random import Random

from zraft.raft.leader import Leader
from zraft.raft.membership import Change, Refused, Waits
from zraft.raft.types import Endpoints, Membership, NodeId
from zraft.simulation import network
from zraft.simulation.cluster import Simulation
from zraft.simulation.copies import Copies
from zraft.simulation.network import Name
from zraft.simulation.node import Process, SimulatedNode, endpoints_at
from zraft.simulation.plan import (
    ADDRESS_FAULTS,
    COMMAND_FAULTS,
    FAULTS,
    MESSAGE_FAULTS,
    POWER_FAULTS,
)
from zraft.simulation.script_checker import drained_by
from zraft.simulation.timeline import STALE, chance, log_uniform
from zraft.wire.codec import Codec
from zraft.wire.generations import ORIGINAL
from zraft.wire.requests import DrainRequest, JobStopRequest, VerifyRequest
from zraft.wire.script_lease import SECRET_BYTES, Notice

PARTITIONS = ("isolate", "split", "one_way", "bridge", "ring", "chain", "single_link")
COUNTED_ELSEWHERE = frozenset(
    (*COMMAND_FAULTS, "write_error", "short_write", "sync_error", "read_error", "kill_in_recovery", "full", "read_only")
) - {"transfer", "verify"}
"""Faults that are only prepared here. They are counted when they take effect."""
CLOG_MS = 5_000.0
"""Maximum time for which a link is clogged."""
WALL_JUMPS_MS = (1_000, 60_000, 3_600_000, 31_557_600_000, 315_576_000_000)
"""Wall time jumps forwards or back by one of these, from a second to ten years."""
RECENT_NOTICES = 20
"""A replayed notice is chosen among this many of the newest ones."""
RESTART_SPANS = 4
"""After a restart, wrong addresses last this many times as long as other faults, which covers many elections."""
LASTING_SHARE = 0.3
"""Share of broken hooks that no timer repairs."""
REPEATED_SHARE = 0.2
"""Share of the stop and start requests that ask for the state that the job already has."""
VOTERS_MAX = 7
OPERATOR = b"operator"
"""The client that asks for comparisons, drains and stops. It ignores the answers, so its request ids are constants."""


class Nemesis:
    """Causes the faults of a plan. Each kind has its own random times, and several can overlap.

    Attributes
    ----------
    operator : Operator
        Changes the membership, and restores nodes that have lost their data.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._context = simulation.context
        self._random = self._context.random.of("faults")
        self._service_random = self._context.random.of("service")
        self._stop_random = self._context.random.of("stops")
        self.operator = Operator(simulation, self._context.random.of("membership"))
        self._undo: list[Callable[[], object]] = []
        """Functions that end the lasting faults."""
        self._stopped = False
        self._codec = Codec(self._context.cluster_id, OPERATOR.decode(), 1)
        self._context.add_client(OPERATOR, lambda frames: None)
        self._copies = Copies(simulation, self._context.random.of("copies"), self._undo_later)
        self._faults = self._by_kind()

    def start(self) -> None:
        """Plan the first fault of each kind."""
        for kind, rate in self._context.plan.faults.items():
            if kind in FAULTS and kind not in MESSAGE_FAULTS:
                self._plan(kind, rate)

    def stop(self) -> None:
        """End all faults, except drains, a stop, some broken hooks and the `LASTING_FAULTS`, and cause no more."""
        self._stopped = True
        for undo in self._undo:
            undo()
        self._undo.clear()
        self._context.network.end_faults()

    def _plan(self, kind: str, rate: float) -> None:
        """Schedule the next fault of a kind. `rate` is the mean time between two of them, in milliseconds."""
        # Each kind has its own generator, so the times of the others stay the same if it is removed from the plan.
        delay = self._context.random.of(f"faults/{kind}").expovariate(1 / rate)
        self._context.timeline.after(delay, lambda: self._cause(kind, rate))

    def _cause(self, kind: str, rate: float) -> object:
        if self._stopped:
            return STALE
        happened = self._faults[kind]()
        if happened and kind not in COUNTED_ELSEWHERE:
            self._context.hits[kind] += 1
            self._context.note(kind)
        self._plan(kind, rate)
        return None

    def _by_kind(self) -> dict[str, Callable[[], bool]]:
        """Return the function for each kind of fault. It returns whether the fault was possible."""
        faults: dict[str, Callable[[], bool]] = {
            "client_side": self._hide_from_clients,
            "kind_filter": self._filter_kind,
            "swizzle": self._swizzle,
            "clog": self._clog,
            "slow_link": self._slow_link,
            "transfer": self._transfer_leadership,
            "verify": self._verify,
            "check_fails": lambda: self._break({"check"}),
            "role_script_fails": lambda: self._break({"follower"}, {"leader_changed"}, {"follower", "leader_changed"}),
            "drain": self._drain,
            "job_stop": self._stop_or_start,
            "all_disks_slow": self._slow_all_disks,
            "all_starved": self._starve_all,
            "wipe": self.operator.wipe,
            "bit_rot": self.operator.flip_bit,
            "clone": self._copies.clone,
            "rolled_back": self._copies.roll_back,
            "clock_rate": self._change_clock_rate,
            "wall_jump": self._jump,
            "forged_notice": partial(self._send_notice, forged=True),
            "old_notice": partial(self._send_notice, forged=False),
            "kill_all": lambda: self._end_all("kill"),
            "blackout": lambda: self._end_all("blackout"),
        }
        faults |= {kind: partial(self._partition, kind) for kind in PARTITIONS}
        faults |= {kind: partial(self._misdirect, kind) for kind in ADDRESS_FAULTS}
        faults |= {kind: partial(self.operator.change, kind) for kind in COMMAND_FAULTS if kind not in faults}
        faults |= {kind: partial(self._restrict_disk, kind) for kind in ("full", "read_only")}
        faults |= {kind: partial(self._disturb_recovery, kind) for kind in ("kill_in_recovery", "read_error")}
        faults |= {kind: partial(self._end_one, kind) for kind in ("kill", *POWER_FAULTS)}
        # All remaining kinds act on one running process.
        return {kind: faults.get(kind, partial(self._disturb_process, kind)) for kind in FAULTS}

    def _slow_all_disks(self) -> bool:
        context = self._context
        context.sync_delay_ms = context.plan.election_upper_ms * context.random.of("lasting").uniform(0.5, 2.5)
        return True

    def _starve_all(self) -> bool:
        context = self._context
        context.cpu_wait_ms = context.plan.election_upper_ms * context.random.of("lasting").uniform(0.1, 0.5)
        return True

    # -- links ---------------------------------------------------------------------------------------------------------

    def _partition(self, kind: str) -> bool:
        pairs = network.partition(kind, self._context.addresses, self._random)
        if not pairs:  # There are too few nodes for this kind.
            return False
        return self._undo_later(self._context.network.cut(pairs))

    def _hide_from_clients(self) -> bool:
        """Partition the clients from a majority of the nodes."""
        ids = self._context.ids
        reachable = self._random.sample(ids, (len(ids) - 1) // 2)
        hidden = [id for id in ids if id not in reachable]
        return self._undo_later(self._context.network.cut(network.between(self._context.clients, hidden)))

    def _misdirect(self, kind: str) -> bool:
        """Let addresses lead to other nodes, for nodes, their guards and clients."""
        context = self._context
        random = self._random
        if len(context.ids) == 1:
            return False
        senders: list[Name] = [*context.ids, *context.clients]
        if kind == "stale_address":
            senders = [sender for sender in senders if chance(random, 0.5)]
        undo = context.network.misdirect(senders, network.wrong_addresses(kind, context.ids, random))
        if chance(random, 0.5):
            return self._undo_later(undo)
        for node in self._simulation.nodes.values():  # They come back together, and so stand for election together.
            if node.kill():
                node.start_now()
        return self._undo_later(undo, RESTART_SPANS)

    def _filter_kind(self) -> bool:
        """Drop all messages of one random kind for a while."""
        links = self._context.network
        links.filtered = frozenset((network.random_message_kind(self._random),))
        return self._undo_later(lambda: setattr(links, "filtered", frozenset()))

    def _clog(self) -> bool:
        """Let a random link hold back its messages for a while."""
        link = self._random_link()
        if link is not None:
            link.clogged_until = self._context.timeline.now + self._random.uniform(0, CLOG_MS)
        return link is not None

    def _slow_link(self) -> bool:
        link = self._random_link()
        if link is None:
            return False
        link.slowness = log_uniform(self._random, 10, 100)
        return self._undo_later(lambda: setattr(link, "slowness", 1.0))

    def _random_link(self) -> network.Link | None:
        ids = self._context.ids
        return self._context.network.link(*self._random.sample(ids, 2)) if len(ids) > 1 else None

    def _swizzle(self) -> bool:
        """Clog the links of one node after another, and free them in another order."""
        context = self._context
        random = self._random
        ids = list(context.ids)
        random.shuffle(ids)
        span = self._random_span_ms()
        ends = [context.timeline.now + span * (1 + random.random()) for _ in ids]
        for position, id in enumerate(ids):
            others: list[Name] = [other for other in ids if other != id]
            links = [context.network.link(*pair) for pair in network.between([id], others)]

            def clog(links: list[network.Link] = links, until: float = ends[position]) -> object:
                if self._stopped:
                    return STALE
                for link in links:
                    link.clogged_until = max(link.clogged_until, until)
                return None

            context.timeline.after(span * position / len(ids), clog)
        return True

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def _random_node(self) -> SimulatedNode:
        return self._random.choice(self._simulation.hosts)

    def _end_one(self, kind: str) -> bool:
        return self._end(self._random_node(), kind)

    def _end_all(self, kind: str) -> bool:
        ended = [self._end(node, kind) for node in self._simulation.hosts]
        return any(ended)

    def _end(self, node: SimulatedNode, kind: str) -> bool:
        """Kill a node or cut its power, depending on the kind of fault."""
        if kind == "kill":
            return node.kill()
        return node.lose_power(self._random.choice(POWER_FAULTS) if kind == "blackout" else kind)

    def _disturb_recovery(self, kind: str) -> bool:
        """Kill a random node, and let the fault `kind` happen when it starts again."""
        node = self._random_node()
        node.recovery_fault = kind
        return node.kill()

    def _restrict_disk(self, kind: str) -> bool:
        """Make a random node's disk ``full`` or ``read_only`` for a while; `kind` is the name of that attribute."""
        node = self._random_node()
        setattr(node.disk, kind, True)
        return self._undo_later(lambda: setattr(node.disk, kind, False))

    def _change_clock_rate(self) -> bool:
        node = self._random_node()
        drift = self._context.plan.clock_drift
        node.clock.run_at(1 + self._random.uniform(-drift, drift))
        if node.process is not None:
            node.process.wake()  # Its timers were planned with the old rate.
        return True

    def _jump(self) -> bool:
        jump = self._random.choice(WALL_JUMPS_MS) * self._random.choice((-1, 1))
        self._random_node().clock.wall_offset_ms += jump
        return True

    def _disturb_process(self, kind: str) -> bool:
        """Cause a fault that needs a running process, on a random node."""
        node = self._random_node()
        process = node.process
        if process is None:
            return False
        undo: Callable[[], object] | None = None
        match kind:
            case "write_error":
                node.disk.failing["pwritev"] = kind
            case "sync_error":
                node.disk.failing["datasync"] = kind
            case "short_write":
                node.disk.short_by = self._random.choice((1, 100, 512, 600))
            case "stall":
                undo = process.disk_thread.stall()
            case "slow_disk":
                process.disk_thread.slowness_ms = log_uniform(self._random, 1, 1_000)
                undo = partial(setattr, process.disk_thread, "slowness_ms", 0.0)
            case "slow":
                process.slowness = log_uniform(self._random, 10, 100)
                undo = partial(setattr, process, "slowness", 1.0)
            case "pause" | "suspend":
                return self._pause(process, whole_machine=kind == "suspend")
            case "clean_stop":
                process.stop()
            case "kill_guard":
                process.guard.kill()
                node.kill()  # A node exits when its guard is gone.
        if undo is not None:
            self._undo_later(undo)
        return True

    def _pause(self, process: Process, *, whole_machine: bool) -> bool:
        """Pause a process for a while, or its whole host with disk and guard."""
        if process.paused:
            return False
        process.paused = True
        if whole_machine:
            end_stall = process.disk_thread.stall()
            process.guard.sleep()

        def resume() -> None:
            if whole_machine:
                process.guard.wake()
                end_stall()
            process.resume()

        return self._undo_later(resume)

    def _transfer_leadership(self) -> bool:
        leaders = list(self._simulation.leaders())
        for process in leaders:
            target = self._random.choice((None, *self._context.ids))
            process.call_soon(partial(_transfer, process, target))
        return bool(leaders)

    def _verify(self) -> bool:
        """Ask for a comparison of states, as ``zraft verify`` does. The invariant checker sees what comes of it."""
        context = self._context
        leaders = list(self._simulation.leaders())
        request = VerifyRequest(1, len(context.committed), int(self._random_span_ms()))
        for process in leaders:
            context.request(OPERATOR, process.id, self._codec.encode(request))
        return bool(leaders)

    def _send_notice(self, *, forged: bool) -> bool:
        """Send all nodes a notice that a script lease has ended: an old one, or a `forged` one with a wrong secret."""
        context = self._context
        sent = context.checker.scripts.notices
        if not sent:
            return False
        notice = self._random.choice(sent[-RECENT_NOTICES:])
        if forged:
            newest = max(context.checker.scripts.tokens, default=notice.term)
            notice = Notice(newest, self._random.randbytes(SECRET_BYTES), tuple(context.ids))
        receivers = list(self._simulation.running())
        for process in receivers:
            source = self._random.choice(context.ids)
            process.call_soon(partial(process.deliver, source, notice, "", ORIGINAL))
        return bool(receivers)

    # -- the service ---------------------------------------------------------------------------------------------------

    def _break(self, *choices: set[str]) -> bool:
        """Let one of these sets of hooks fail on a host."""
        random = self._service_random
        broken = self._context.broken[random.choice(self._context.ids)]
        scripts = random.choice(choices)
        broken |= scripts
        if chance(random, LASTING_SHARE):
            return True
        return self._undo_later(lambda: broken.difference_update(scripts), spans=2, random=random)

    def _drain(self) -> bool:
        """Ask each leader to drain a node, often itself, or to end the drain of that node."""
        context = self._context
        leaders = list(self._simulation.leaders())
        drained = drained_by(context.committed)
        for process in leaders:
            node = self._service_random.choice((process.id, *context.ids))
            context.request(OPERATOR, process.id, self._codec.encode(DrainRequest(2, node, node not in drained)))
        return bool(leaders)

    def _stop_or_start(self) -> bool:
        is_stopped = self._context.stops.is_stopped()
        if chance(self._stop_random, REPEATED_SHARE):
            return self.set_stopped(is_stopped=is_stopped)
        return self.set_stopped(is_stopped=not is_stopped)

    def set_stopped(self, *, is_stopped: bool) -> bool:
        """Ask each leader to stop the job, or to start it. Return whether there was a leader."""
        leaders = list(self._simulation.leaders())
        for process in leaders:
            self._context.request(OPERATOR, process.id, self._codec.encode(JobStopRequest(3, is_stopped)))
        return bool(leaders)

    # -- duration ------------------------------------------------------------------------------------------------------

    def _random_span_ms(self, random: Random | None = None) -> float:
        return self._context.plan.election_upper_ms * log_uniform(random or self._random, 0.3, 6)

    def _undo_later(self, undo: Callable[[], object], spans: int = 1, random: Random | None = None) -> bool:
        """End a lasting fault after a random time, or `spans` times as long. Return True, as the fault has happened."""
        self._undo.append(undo)

        def end() -> object:
            if undo not in self._undo:
                return STALE
            self._undo.remove(undo)
            undo()
            return None

        self._context.timeline.after(spans * self._random_span_ms(random), end)
        return True


def _transfer(process: Process, target: NodeId | None) -> None:
    process.raft.transfer(target, process.clock.now_ms())


class Operator:
    """Simulates the operator of a cluster: changes the membership, and restores nodes that have lost their data.

    Changes are random, and many are refused. They are sent to every node that considers itself leader.
    """

    def __init__(self, simulation: Simulation, random: Random) -> None:
        self._simulation = simulation
        self._context = simulation.context
        self._random = random

    def change(self, kind: str) -> bool:
        """Request a membership change of that kind. Return whether there was a leader to ask."""
        requested = False
        for process in self._simulation.leaders():
            change = self._draw(kind, process)
            if change is not None:
                requested = True
                process.call_soon(self._request(process, change, kind))
        return requested

    def wipe(self) -> bool:
        """Delete the data of a node."""
        victim = self._choose_victim()
        if victim is None:
            return False
        self._simulation.nodes[victim].wipe()
        self._restore_later(victim)
        return True

    def flip_bit(self) -> bool:
        """Kill a node and flip a bit on its disk."""
        victim = self._choose_victim()
        if victim is None or not self._simulation.nodes[victim].flip_bit():
            return False
        self._restore_later(victim)
        return True

    def _choose_victim(self) -> NodeId | None:
        """Return a voter that may lose its data; None if the cluster could not recover from that.

        All other nodes must know the disk ids of the current membership, because a new disk id is how they recognize
        a node that has lost its data.
        """
        nodes = self._simulation.nodes
        processes = [node.process for node in nodes.values() if node.process is not None]
        if self._simulation.restoring is not None or len(processes) < len(nodes) or self._simulation.clones:
            return None
        voters: set[NodeId] = set()
        for process in processes:
            current = process.raft.memberships.current
            if current.voters and not self._can_lose_one(current):
                return None
            voters |= {*current.voters}
        if not voters:
            return None
        return self._random.choice(sorted(voters))

    def _can_lose_one(self, current: Membership) -> bool:
        """Return whether a majority of this membership is left, and can tell, if one voter loses its data."""
        are_disks_known = all(self._simulation.nodes[node].is_registered_in(current) for node in current.voters)
        return len(current.voters) > 2 and not current.outgoing and are_disks_known  # noqa: PLR2004 - two of three remain

    def _restore_later(self, victim: NodeId) -> None:
        self._simulation.restoring = victim
        self._context.timeline.after(self._context.plan.election_upper_ms, self._restore)

    def _restore(self) -> object:
        """Admit the node again. Repeat this until it is a voter, or no member."""
        id = self._simulation.restoring
        if id is None:
            return STALE
        node = self._simulation.nodes[id]
        for process in self._simulation.leaders():
            current = process.raft.memberships.current
            is_settled = not process.raft.memberships.open_change(process.raft.log.commit_index)
            is_member = id in current.voters or id in current.learners
            is_restored = node.has_all_entries and node.is_registered_in(current) and id in current.voters
            if process.raft.is_established and is_settled and (is_restored or not is_member):
                self._simulation.restoring = None
                return None
            if isinstance(process.raft.role, Leader) and id in process.raft.role.reconfiguration.lost:
                process.call_soon(self._request(process, Change(renew=(id,)), ""))
            elif id in current.learners and id in current.manual:
                process.call_soon(self._request(process, Change(promote=(id,)), ""))
        self._context.timeline.after(self._context.plan.election_upper_ms, self._restore)
        return None

    def _request(self, process: Process, change: Change, kind: str) -> Callable[[], object]:
        """Return a function that requests `change` of a leader, and counts it as `kind` if that is not empty."""

        def request() -> None:
            try:
                process.raft.change_membership(change, process.clock.now_ms())
            except Waits:  # The leader first stops the job, and a client repeats its request.
                counted = "member_waited"
                self._context.timeline.after(self._context.plan.election_upper_ms, lambda: self._repeat(change, kind))
            except Refused:
                counted = "member_refused"
            else:
                counted = kind
            if kind:
                self._context.hits[counted] += 1

        return request

    def _repeat(self, change: Change, kind: str) -> None:
        """Request a change again, unless faults have ended or a node is being restored."""
        if kind and not self._context.healed and self._simulation.restoring is None:
            for process in self._simulation.leaders():
                process.call_soon(self._request(process, change, kind))

    def _draw(self, kind: str, process: Process) -> Change | None:
        """Return a random change of that kind; None if there is none at the moment."""
        random = self._random
        current = process.raft.memberships.current
        members = [*current.voters, *current.learners]
        others = [id for id in self._context.ids if id not in members]
        manual = random.random() < 0.4  # noqa: PLR2004 - share of new learners that are not promoted automatically
        if self._simulation.restoring is not None:
            return None
        change = None
        match kind:
            case "member_add" if others and len(members) < VOTERS_MAX:
                change = Change(add=self._at([random.choice(others)]), manual=manual)
            case "member_replace" if others:
                new = random.choice(others)
                change = Change(add=self._at([new]), replacing={new: random.choice(current.voters)})
            case "member_demote" if len(current.voters) > 1:
                change = Change(demote=(random.choice(current.voters),))
            case "member_promote" if current.learners:
                change = Change(promote=(random.choice(current.learners),))
            case "member_remove" if len(members) > 1:
                change = Change(remove=(random.choice(members),))
            case "member_remove_leader" if len(current.voters) > 1:
                change = Change(remove=(process.id,))
            case "member_several" if len(members) > 2:  # noqa: PLR2004
                removed, other = random.sample(members, 2)
                promoted = (other,) if other in current.learners else ()
                change = Change(add=self._at(others), remove=(removed,), promote=promoted, manual=manual)
        return change

    def _at(self, nodes: list[NodeId]) -> dict[NodeId, Endpoints]:
        """Return the current endpoints of these nodes."""
        return {node: endpoints_at(self._context.network.followed.get(node, node)) for node in nodes}
