"""The breadth-first search over the states of both hosts.

A `World` is one state, and a `Step` leads to the next. The search also plays the part of Raft: it allows only the
elections and commits that Raft could produce. The package docstring has the bounds and assumptions.

* A host is the number 0 or 1, so ``1 - host`` is the other. A `View` is what the search can see of one.
* An `Event` is a tuple: the name of a method of `Host`, and its arguments.
* "Script" in a name means a hook. The job is *in effect* while its leader hook runs, or has left effects.
* A *holder* is a node that has the script lease. A *notice* is a guard's proof that its lease has ended.
* A job is *finishing* during a planned stop. A stop is *proved* once a leader knows that the job runs nowhere.
"""

from collections import deque
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

from tests.explorer.blocking_host import BlockingHost
from tests.explorer.host import HOSTS, Host, Log, Situation, settings_of
from tests.explorer.reloads import Change, changed
from tests.explorer.states import Event, HostStates, View
from tests.explorer.switched_host import SwitchedHost, settings_with_power_off
from zraft.config.job.definition import Mode
from zraft.config.schema import OnPowerOffFailure
from zraft.raft.types import NodeId, Term
from zraft.wire.job_stop import Start, Stop
from zraft.wire.script_lease import LeaseState, Pause, ScriptLease, entry_data

_PAUSE = entry_data(Pause(paused=True))
_RESUME = entry_data(Pause(paused=False))
_STOP = entry_data(Stop())
_START = entry_data(Start())


class Bounds(NamedTuple):
    """How far the search goes."""

    mode: Mode
    """With ``any``, the leader hook may exit with 0 and leave a daemon. That needs a follower hook that blocks."""
    ticks: int
    faults: int
    terms: int = 3
    yield_ticks: int = 1
    """``yield_after_ms``. With one tick, each deadline passes before a heartbeat can extend it."""
    restarts: bool = False
    """Whether the service has ``on_success: restart``. Each exit with 0 counts as a fault, so that the search ends."""
    stops: int = 0
    """How often the operator may stop the job. A start may follow each stop."""
    finishes: int | None = None
    """How many planned stops may begin, apart from `stops`; None if the job has no stop grace."""
    power_off: OnPowerOffFailure | None = None
    """``on_power_off_failure`` of a job with a power-off hook; None without that hook."""
    is_holder_lost: bool = False
    """Whether the search begins with a lease holder whose host has frozen for good. That allows many more ticks."""
    interruptions: int = 0
    """How often the operator may pause the hooks while the power-off hook runs, without using up a fault."""
    blocks: bool = False
    """Whether the follower hook blocks, as by default; otherwise it has ``retry``. With a power-off hook it always does."""
    begins_with_election: bool = False
    """Whether the search begins when the second host has won against one that runs the job. That allows more ticks."""
    has_operator: bool = False
    """Whether the operator may once stop the service by hand, and say so with ``job start --assume-stopped``."""
    reloads: int = 0
    """How often a host may get its other job. A second reload there calls the first off, or changes the job back."""
    change: Change = Change.GRACE
    """How the new job differs."""
    node_restarts: int = 0
    """How often a node that has stored the result of a stop may restart, without using up a fault.

    A third node may then also pass a failure on.
    """
    purpose: tuple[Situation, ...] = ()
    """What the search must reach."""

    @property
    def is_under_rule(self) -> bool:
        """Whether the next leader waits for a follower hook that succeeds."""
        return self.blocks or self.power_off is not None


# Groups of situations, from which each search below puts its `purpose` together.
_HANDOVERS = Situation.NOTICE, Situation.WAIT
_RENEWALS = Situation.RENEWAL, Situation.QUIET_RENEWAL
_FAULTS = Situation.NOTICE, Situation.ORPHAN, Situation.UNBOUNDED
_OF_A_SERVICE = *_FAULTS, Situation.WAIT, Situation.DEADLINE, Situation.RESTART
_RECYCLING = Situation.AUTOMATIC_RESTART, Situation.DEADLINE, *_HANDOVERS
_STOPS = Situation.STOP_BY_NOTICE, Situation.START
_CUTS = Situation.CUT_BY_CRASH, Situation.CUT_BY_FAULT, Situation.CUT_BY_NEXT_RUN, Situation.PAUSE_DURING_FINISH
_LONG_STOPS = Situation.LONG_STOP, Situation.CUT_BY_DEADLINE, Situation.RESTART, *_HANDOVERS
_FINISHED_STOPS = Situation.FINISH_FOR_STOP, Situation.START_DURING_FINISH, *_STOPS
_CLEAN_STOPS = Situation.NOTICE, Situation.REPORT, Situation.FAILED_STOP
_POWER_OFFS = Situation.POWER_OFF, Situation.CANCELLED_POWER_OFF, Situation.FAILED_POWER_OFF
_PARKED = Situation.PARKED_BY_ORDER, Situation.PARKED_BY_DEADLINE, Situation.KILLED_DAEMON
_RELOADS = Situation.NEW_JOB, Situation.RELOAD_WITH_REQUEST
_DISTURBED_RELOADS = Situation.RELOAD_IN_PAUSE, Situation.CRASH_DURING_RELOAD, Situation.RELOAD_AFTER_FAILURE
_FINISHED_RELOADS = Situation.FINISH_FOR_RELOAD, Situation.RELOAD_IN_PLANNED_STOP
_BLOCKS = Situation.BLOCK, Situation.REPAIRED_STOP, Situation.END_OF_BLOCK, *_CLEAN_STOPS
DAEMON = Bounds(Mode.ANY, ticks=0, faults=0, terms=2, blocks=True, begins_with_election=True)
"""The default pair of hooks, from the election of its holder's successor on. The searches add ticks and faults."""
FAILED_STOP = DAEMON._replace(
    mode=Mode.ONESHOT,
    ticks=2,
    terms=3,
    node_restarts=1,
    purpose=(Situation.REMEMBERED_FAILURE, Situation.RELAYED_FAILURE, Situation.REMEMBERED_STOP),
)
"""A node restarts after the follower hook of the other has timed out or succeeded, and then leads again."""
RELOAD = Bounds(Mode.SERVICE, ticks=0, faults=0, terms=2, reloads=1)
"""A service that gets a new job. The searches add ticks, faults and commands."""
SHORT = (
    Bounds(Mode.SERVICE, ticks=2, faults=0, purpose=(*_HANDOVERS, Situation.DEADLINE)),
    Bounds(Mode.SERVICE, ticks=0, faults=1, purpose=(*_FAULTS, Situation.RESTART)),
    Bounds(Mode.ONESHOT, ticks=0, faults=1, purpose=_FAULTS),
    Bounds(Mode.ONESHOT, ticks=4, faults=0, terms=2, purpose=_HANDOVERS),
    Bounds(Mode.SERVICE, ticks=4, faults=1, terms=2, yield_ticks=2, purpose=(*_OF_A_SERVICE, *_RENEWALS)),
    Bounds(Mode.SERVICE, ticks=2, faults=1, terms=2, restarts=True, purpose=_RECYCLING),
    Bounds(Mode.SERVICE, ticks=2, faults=0, terms=2, stops=1, purpose=(*_STOPS, Situation.STOP_BY_TIME)),
    Bounds(Mode.ONESHOT, ticks=0, faults=1, terms=2, stops=1, purpose=(*_STOPS, *_FAULTS)),
    Bounds(Mode.SERVICE, ticks=3, faults=0, terms=2, yield_ticks=2, finishes=1, purpose=(*_LONG_STOPS, *_RENEWALS)),
    Bounds(Mode.SERVICE, ticks=2, faults=1, terms=2, finishes=1, purpose=_CUTS),
    Bounds(Mode.SERVICE, ticks=2, faults=0, terms=2, stops=1, finishes=0, purpose=_FINISHED_STOPS),
    Bounds(Mode.ONESHOT, ticks=0, faults=1, terms=2, power_off="block", purpose=_CLEAN_STOPS),
    Bounds(Mode.ONESHOT, ticks=2, faults=0, terms=2, power_off="block", purpose=(*_CLEAN_STOPS, *_POWER_OFFS)),
    Bounds(Mode.ONESHOT, ticks=1, faults=1, terms=2, power_off="block", purpose=_CLEAN_STOPS),
    Bounds(
        Mode.ONESHOT,
        ticks=5,
        faults=0,
        terms=2,
        power_off="wait",
        is_holder_lost=True,
        interruptions=1,
        purpose=(Situation.POWER_OFF, Situation.FAILED_POWER_OFF, Situation.INTERRUPTED_POWER_OFF, Situation.WAIT),
    ),
    DAEMON._replace(ticks=4, purpose=(*_PARKED, *_BLOCKS, Situation.WAIT)),
    DAEMON._replace(ticks=1, faults=1, purpose=(*_PARKED, *_FAULTS, Situation.PARKED_BY_CRASH, Situation.BLOCK)),
    DAEMON._replace(ticks=2, has_operator=True, purpose=(Situation.WORD, Situation.EXCUSE)),
    Bounds(Mode.ANY, ticks=0, faults=1, terms=2, stops=1, blocks=True, purpose=(*_STOPS, Situation.BLOCK)),
    Bounds(Mode.SERVICE, ticks=0, faults=1, terms=2, blocks=True, purpose=(*_FAULTS, *_CLEAN_STOPS, Situation.BLOCK)),
    FAILED_STOP,
    Bounds(Mode.ONESHOT, ticks=5, faults=0, blocks=True, is_holder_lost=True, purpose=(Situation.SHORTER_WAIT,)),
    Bounds(Mode.SERVICE, ticks=2, faults=1, terms=2, finishes=0, purpose=(Situation.FINISH_AFTER_PAUSE,)),
    RELOAD._replace(ticks=3, purpose=(*_RELOADS, *_HANDOVERS)),
    RELOAD._replace(faults=1, purpose=(*_RELOADS, *_DISTURBED_RELOADS)),
    RELOAD._replace(reloads=2, change=Change.NO_FOLLOWER, purpose=(*_RELOADS, Situation.CALLED_OFF)),
    RELOAD._replace(stops=1, purpose=(*_RELOADS, *_STOPS, Situation.RELOAD_IN_STOP)),
    RELOAD._replace(ticks=1, finishes=1, purpose=(*_RELOADS, *_FINISHED_RELOADS)),
    DAEMON._replace(faults=1, reloads=1, change=Change.REPAIR, purpose=(Situation.REPAIR, Situation.END_OF_BLOCK)),
)
"""The searches of continuous integration. The handover takes `yield_ticks` + 1, or + 2 if it includes the cleanup."""
LONG = (
    Bounds(Mode.SERVICE, ticks=2, faults=1, purpose=_OF_A_SERVICE),
    Bounds(
        Mode.SERVICE,
        ticks=2,
        faults=2,
        terms=2,
        restarts=True,
        purpose=(*_OF_A_SERVICE, *_RECYCLING, Situation.RESTART_OF_A_FOLLOWER),
    ),
    Bounds(Mode.ONESHOT, ticks=4, faults=1, terms=2, purpose=(*_FAULTS, Situation.WAIT)),
    Bounds(Mode.SERVICE, ticks=2, faults=1, terms=2, stops=1, purpose=(*_STOPS, *_FAULTS, Situation.STOP_BY_TIME)),
    Bounds(Mode.SERVICE, ticks=3, faults=1, terms=2, yield_ticks=2, finishes=1, purpose=(*_LONG_STOPS, *_CUTS)),
    Bounds(Mode.SERVICE, ticks=2, faults=1, terms=2, stops=1, finishes=0, purpose=(*_FINISHED_STOPS, *_CUTS)),
    Bounds(Mode.ONESHOT, ticks=0, faults=2, terms=2, power_off="block", purpose=_CLEAN_STOPS),
    Bounds(Mode.ONESHOT, ticks=1, faults=0, power_off="block", purpose=_CLEAN_STOPS),
    Bounds(Mode.ONESHOT, ticks=2, faults=1, terms=2, power_off="block", purpose=(*_CLEAN_STOPS, *_POWER_OFFS)),
    Bounds(Mode.ONESHOT, ticks=4, faults=0, terms=2, power_off="wait", purpose=(*_POWER_OFFS, Situation.WAIT)),
    DAEMON._replace(ticks=5, purpose=(*_PARKED, *_BLOCKS, Situation.LONGER_WAIT)),
    DAEMON._replace(faults=2, purpose=(*_FAULTS, Situation.PARKED_BY_CRASH, Situation.EXCUSE, Situation.END_OF_BLOCK)),
    DAEMON._replace(ticks=2, faults=1, purpose=(*_PARKED, *_BLOCKS, *_FAULTS, Situation.EXCUSE)),
    DAEMON._replace(ticks=2, terms=3, has_operator=True, purpose=(*_BLOCKS, Situation.WORD)),
    Bounds(Mode.ANY, ticks=2, faults=0, terms=2, power_off="block", purpose=(*_PARKED, *_POWER_OFFS)),
    Bounds(
        Mode.ANY, ticks=2, faults=0, terms=2, finishes=1, blocks=True, purpose=(*_PARKED, Situation.CUT_BY_DEADLINE)
    ),
    RELOAD._replace(ticks=4, change=Change.CLEAN_STOP, purpose=(*_RELOADS, *_HANDOVERS)),
    RELOAD._replace(mode=Mode.ONESHOT, ticks=4, change=Change.REPAIR, purpose=(*_RELOADS, *_HANDOVERS)),
    RELOAD._replace(ticks=2, reloads=2, purpose=(*_RELOADS, *_HANDOVERS, Situation.CALLED_OFF)),
    DAEMON._replace(ticks=2, reloads=1, has_operator=True, purpose=(Situation.RELOAD_BY_WORD,)),
    RELOAD._replace(terms=3, purpose=_RELOADS),
    DAEMON._replace(faults=1, reloads=2, purpose=(*_DISTURBED_RELOADS, Situation.CALLED_OFF)),
)


class Result(NamedTuple):
    """What a search has found."""

    states: int
    serving: frozenset[Term]
    """The terms in which a leader hook has started in some state. A search without starts would prove nothing."""
    trace: list[str]
    """A shortest sequence of events that leads to a violation; empty if there is none.

    The violations are two jobs at once, a job in spite of a proved stop, and the objection of a host.
    """


class World(NamedTuple):
    """One state: both hosts, and the truth about Raft."""

    hosts: tuple[int, ...]
    """The state of each host, as numbered by its `HostStates`."""
    ticks: int
    """How many ticks are left."""
    faults: int
    """How many faults are left."""
    finishes: int
    """How many planned stops are left."""
    reloads: int
    """How many reloads are left."""
    node_restarts: int
    """How many restarts of a node are left."""
    term: Term = 0
    """The newest term."""
    leader: int = 0
    """The host that has won that term, as an index into `HOSTS`."""
    log: Log = ()
    """The committed entries."""
    proposal: bytes | None = None
    """The entry that the newest leader has appended. The next leader may commit it, or lose it."""
    is_promised: bool = False
    """Whether ``job stop`` may have reported success, and no start is committed since."""
    word: tuple[NodeId, Term] | None = None
    """The lease whose job the operator has declared stopped. The command may repeat that at any later time."""


Step = tuple[int | None, str, World]
"""The host of an event, if it has one; the event as text; and the state after it."""


def explore(bounds: Bounds) -> Result:
    """Visit every state within the bounds, or stop at the first violation. Asserts that the purpose is reached."""
    return _Search(bounds).run()


def _new_host(node: NodeId, bounds: Bounds) -> Host:
    if bounds.power_off is not None:
        settings = settings_with_power_off(node, bounds.mode, bounds.power_off)
        host: Host = SwitchedHost(settings)
    else:
        settings = settings_of(
            node,
            bounds.mode,
            bounds.yield_ticks,
            restarts_on_success=bounds.restarts,
            has_stop_grace=bounds.finishes is not None,
            blocks=bounds.blocks,
        )
        host = BlockingHost(settings) if bounds.blocks else Host(settings)
    host.other_job = changed(settings, bounds.change)
    return host


def _is_violation(world: World, views: list[View], bounds: Bounds) -> bool:
    """Return whether a host has an objection, or the job is in effect on more hosts than is allowed."""
    if any(each.service.objection for each in views):
        return True
    if sum(each.is_in_effect for each in views) <= (0 if world.is_promised else 1):
        return False
    if bounds.power_off is not None:
        return not any(each.power.has_failed_power_off for each in views)
    first, second = views
    return not (_is_beyond_limit(first, second) or _is_beyond_limit(second, first))


def _is_beyond_limit(old: View, new: View) -> bool:
    """Return whether a service is up because its stop has failed on a silent host, the limit that step 11 states.

    The new leader objects if it was not silent, or had reported the failure. The limit covers no process.
    """
    return old.service.has_failed_stop and not old.service.has_processes and new.service.has_waited_out


class _Search:
    """One search within given bounds."""

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self._reached: set[Situation] = set()
        self._states: list[HostStates] = []
        for node in HOSTS:
            host = _new_host(node, bounds)
            host.settle()
            host.end_script(0)  # The search begins after the first follower hook.
            host.settle()
            self._states.append(HostStates(host))

    def run(self) -> Result:
        first = self._first_world()
        parents: dict[World, World | None] = {first: None}
        waiting = deque([first])
        serving = set()
        while waiting:
            world = waiting.popleft()
            for _, _, after in self._steps(world):
                if after in parents:
                    continue
                parents[after] = world
                waiting.append(after)
                views = self._views(after)
                serving |= {each.term for each in views if each.script == "leader" and each.leads}
                if _is_violation(after, views, self._bounds):
                    return Result(len(parents), frozenset(serving), self._trace(after, parents))
        missed = {*self._bounds.purpose}.difference(self._reached, *(each.reached for each in self._states))
        assert not missed, f"the search has not reached: {', '.join(sorted(missed))}"
        return Result(len(parents), frozenset(serving), [])

    def _first_world(self) -> World:
        """Return the state in which the search begins."""
        bounds = self._bounds
        world = World((0, 0), bounds.ticks, bounds.faults, bounds.finishes or 0, bounds.reloads, bounds.node_restarts)
        if not (self._bounds.is_holder_lost or self._bounds.begins_with_election):
            return world
        for wanted in ("wins term 1", "its lease is committed"):
            world = next(after for _, text, after in self._steps(world) if text == wanted)
        if self._bounds.is_holder_lost:
            return self._at(world, 0, ("suspend" if bounds.power_off else "freeze",))
        return next(after for host, text, after in self._steps(world) if (host, text) == (1, "wins term 2"))

    def _trace(self, world: World, parents: dict[World, World | None]) -> list[str]:
        """Return a line for each event on the way to `world`."""
        lines = []
        while (before := parents[world]) is not None:
            host, text = next((host, text) for host, text, after in self._steps(before) if after == world)
            who = "" if host is None else f"{HOSTS[host]}: "
            scripts = [
                f"{name} runs {each.script}"
                for name, each in zip(HOSTS, self._views(world), strict=True)
                if each.script
            ]
            if world.is_promised:
                scripts.append("the stop is proved")
            services = dict(zip(HOSTS, (each.service for each in self._views(world)), strict=True))
            scripts += [f"{name} has a parked daemon" for name, each in services.items() if each.is_parked]
            scripts += [f"but {each.objection}" for each in services.values() if each.objection]
            lines.append(f"{self._bounds.ticks - world.ticks} s  {who + text:55} {', '.join(scripts)}".rstrip())
            world = before
        return lines[::-1]

    def _views(self, world: World) -> list[View]:
        return [states.views[state] for states, state in zip(self._states, world.hosts, strict=True)]

    def _at(self, world: World, host: int, event: Event) -> World:
        """Return the state after an event at one host."""
        state = self._states[host].after(world.hosts[host], event)
        view = self._states[host].views[state]
        hosts = (world.hosts[0], state) if host else (state, world.hosts[1])
        # If the newest leader has a proposal that is not the last committed entry, it becomes that of the world.
        is_committed = world.log[-1:] == ((view.term, view.proposal),)
        is_new = view.proposal is not None and view.term == world.term and not is_committed
        after = world._replace(hosts=hosts, proposal=view.proposal if is_new else world.proposal)
        return self._follow_stop(after, view) if self._bounds.stops else after

    def _follow_stop(self, world: World, view: View) -> World:
        """Set `is_promised` once a host has the proof of a stop, unless a start has already ended that stop."""
        if view.script == "leader" and view.is_holder and (view.term, _START) in world.log[:-1]:
            self._reached.add(Situation.START)
        if view.stop_proof is None or any(data == _START for _, data in world.log[view.applied :]):
            return world
        self._reached.add(view.stop_proof)
        return world._replace(is_promised=True)

    def _steps(self, world: World) -> Iterator[Step]:
        """Yield every event that is possible in `world`, with the state after it."""
        if world.ticks and world.term:
            later = world._replace(ticks=world.ticks - 1)
            yield None, "a second passes", self._at(self._at(later, 0, ("tick",)), 1, ("tick",))
        views = self._views(world)
        # The hosts are alike, so it is enough to let only the first one act before the first election.
        acting = views if world.term else views[:1]
        for host, view in enumerate(acting):
            if self._bounds.is_holder_lost and host == 0 and world.log:
                continue
            if self._bounds.power_off is not None:
                yield from self._steps_of_power(world, host, view, views[1 - host])
            if self._bounds.is_under_rule:
                yield from self._steps_of_service(world, host, view, views[1 - host])
            if view.power.is_suspended:
                continue
            if view.is_up and not view.is_frozen:
                yield from self._steps_of_raft(world, host, view, views[1 - host])
                yield from self._planned_stops(world, host, view)
                yield from self._reloads(world, host, view)
            for text, event in _free_events(view, self._bounds.mode):
                yield host, text, self._at(world, host, event)
            if world.faults:
                for text, event in _faults(view, self._bounds):
                    yield host, text, self._at(world._replace(faults=world.faults - 1), host, event)

    def _steps_of_power(self, world: World, host: int, view: View, other: View) -> Iterator[Step]:
        """Yield the further events of a host with a power-off hook."""
        if view.power.is_suspended:
            yield host, "the host resumes", self._at(world, host, ("resume",))
            return
        if world.faults and _is_involved(view):
            yield host, "the host freezes", self._at(world._replace(faults=world.faults - 1), host, ("suspend",))
        if view.script == "power_off" and not view.power.has_switched:
            switched = self._at(world, host, ("switch",))
            yield host, "its hook turns the other host off", self._at(switched, 1 - host, ("lose_power",))

    def _steps_of_service(self, world: World, host: int, view: View, other: View) -> Iterator[Step]:
        """Yield the further events of a host whose follower hook blocks."""
        if world.faults and _is_involved(view):
            yield host, "the host loses power", self._at(world._replace(faults=world.faults - 1), host, ("lose_power",))
        if not view.is_up or view.is_frozen or view.power.is_suspended:
            return
        # Only the power-off hook also asks what a node has heard before and after its wait.
        if view.service.is_waiting or (self._bounds.power_off is not None and not view.is_holder):
            yield from self._messages(world, host, other)
        if world.node_restarts and view.service.has_memory:
            spent = world._replace(node_restarts=world.node_restarts - 1)
            yield host, "the node restarts", self._at(spent, host, ("restart",))
        if self._bounds.has_operator:
            yield from self._steps_of_operator(world, host, view)

    def _steps_of_operator(self, world: World, host: int, view: View) -> Iterator[Step]:
        """Yield the operator's word, which is true when it is first given, and its arrival at a node."""
        lease = _last_lease(world.log)
        if world.word is not None:
            text = f"is told that the job of term {world.word[1]} is stopped"
            yield host, text, self._at(world, host, ("hear_operator", *world.word))
        elif lease is not None and view.leads and lease.term < view.term:
            holder = HOSTS.index(lease.node)
            service = self._views(world)[holder].service
            if service.has_failed_stop and not service.has_processes:
                stopped = self._at(world._replace(word=(lease.node, lease.term)), holder, ("stop_by_hand",))
                yield holder, "the operator stops the service by hand", stopped

    def _messages(self, world: World, host: int, other: View) -> Iterator[Step]:
        """Yield what a node may receive from the other host. That matters only while the other has the last lease."""
        if not _has_lease(world, 1 - host):
            return
        for sign in sorted(other.service.signs, key=lambda each: (each.term, each.failure)):
            text = f"hears the other guard: {sign.failure or 'still stopping'}"
            yield host, text, self._at(world, host, ("hear_guard", sign))
            if sign.failure and self._bounds.node_restarts:
                yield host, "hears of the failure from a third node", self._at(world, host, ("hear_relayed", sign))
        for each in sorted(other.service.heartbeats):
            text = f"hears a report of term {each.term}: cleanup {each.cleanup}"
            yield host, text, self._at(world, host, ("hear", each))

    def _planned_stops(self, world: World, host: int, view: View) -> Iterator[Step]:
        if view.can_finish and world.finishes:
            spent = world._replace(finishes=world.finishes - 1)
            yield host, "a planned stop begins", self._at(spent, host, ("plan_stop",))
        if view.is_finishing and world.faults:
            spent = world._replace(faults=world.faults - 1)
            yield host, "a fault cuts its stop short", self._at(spent, host, ("cut_stop_short",))
        if view.has_finished:
            yield host, "its finished job may start again", self._at(world, host, ("drop_plan",))

    def _reloads(self, world: World, host: int, view: View) -> Iterator[Step]:
        """Yield a reload. An idle follower gets none, since it can get the same one as soon as it has won."""
        if world.reloads and (_is_involved(view) or view.script):
            yield host, "it reloads its job", self._at(world._replace(reloads=world.reloads - 1), host, ("reload",))

    def _heartbeats(self, world: World, host: int, view: View) -> Iterator[Step]:
        if not view.is_confirmed:
            yield host, "a quorum answers its heartbeat", self._at(world, host, ("confirm", False))
            yield host, "a quorum answers its heartbeat in a quiet turn", self._at(world, host, ("confirm", True))

    def _steps_of_raft(self, world: World, host: int, view: View, other: View) -> Iterator[Step]:
        """Yield the elections, commits, heartbeats and notices that are possible at a host."""

        def tell(after: World) -> World:
            """Return the state after this host has learned the term, leader and log of `after`."""
            return self._at(after, host, ("learn", after.term, HOSTS[after.leader], after.log))

        def commit(data: bytes) -> World:
            return world._replace(log=(*world.log, (world.term, data)), proposal=None)

        must_report = self._bounds.is_under_rule and _has_lease(world, host)
        if world.term < self._bounds.terms:
            won = world._replace(term=world.term + 1, leader=host, proposal=None)
            yield host, f"wins term {won.term}", tell(won)
            if world.proposal is not None:
                kept = won._replace(log=commit(world.proposal).log)
                yield host, f"wins term {won.term}, and commits the last lease", tell(kept)
        if view.leads and not view.is_holder:  # A notice that came earlier would have been kept until now.
            for notice in sorted(other.notices, key=lambda each: each.secret):
                yield host, f"gets the notice for term {notice.term}", self._at(world, host, ("receive", notice))
        if view.leads and view.term == world.term:
            yield from self._heartbeats(world, host, view)
            if world.proposal is not None:
                yield host, "its lease is committed", tell(commit(world.proposal))
            for text, after in _commands(world, self._bounds):
                yield host, text, tell(after)
            pauses = sum(data == _PAUSE for _, data in world.log)
            is_powering_off = view.script == "power_off" and not view.is_terminated
            if is_powering_off and pauses < self._bounds.interruptions:
                self._reached.add(Situation.INTERRUPTED_POWER_OFF)
                yield host, "the operator interrupts the power-off with a pause", tell(commit(_PAUSE))
        elif (view.leads or view.is_holder or must_report) and world.leader != host:
            yield host, f"hears the leader of term {world.term}", tell(world)
        # A deposed leader may still learn of the commits up to its own term.
        log_up_to_own_term = tuple((term, data) for term, data in world.log if term <= view.term)
        if view.leads and view.term < world.term and len(log_up_to_own_term) > view.applied:
            late = ("learn", view.term, HOSTS[host], log_up_to_own_term)
            yield host, "learns late that its lease is committed", self._at(world, host, late)


def _is_involved(view: View) -> bool:
    """Return whether a fault of the whole host would look different from a partition."""
    return view.is_in_effect or view.leads or view.is_holder


def _has_lease(world: World, host: int) -> bool:
    """Return whether the last committed lease is that of a host."""
    lease = _last_lease(world.log)
    return lease is not None and lease.node == HOSTS[host]


@cache
def _last_lease(log: Log) -> ScriptLease | None:
    state = LeaseState()
    for term, data in log:
        state.apply(data, term, 0)
    return None if state.held is None else state.held.lease


def _commands(world: World, bounds: Bounds) -> Iterator[tuple[str, World]]:
    """Yield the commands that the leader accepts, each with the state after its commit."""

    def commit(data: bytes) -> World:
        return world._replace(log=(*world.log, (world.term, data)))

    given = [data for _, data in world.log]
    is_paused = given.count(_PAUSE) > given.count(_RESUME)
    is_stopped = given.count(_STOP) > given.count(_START)
    if not (is_paused or is_stopped) and given.count(_STOP) < bounds.stops:
        yield "the operator stops the job", commit(_STOP)  # A lease that is under way follows the stop in the log.
    if world.proposal is not None:
        return
    if is_stopped:
        yield "the operator starts the job", commit(_START)._replace(is_promised=False)
    elif is_paused:
        yield "the operator resumes scripts", commit(_RESUME)
    elif world.faults:
        yield "the operator pauses scripts", commit(_PAUSE)._replace(faults=world.faults - 1)


def _free_events(view: View, mode: Mode) -> Iterator[tuple[str, Event]]:
    """Yield the events of a host that do not count against the limit of faults."""
    if view.is_terminated:
        yield f"its {view.script} script ends by the signal", ("end_script", None)
    elif view.script == "power_off":
        yield "its power_off script fails", ("end_script", 1)  # The backoff limits the retries.
        if view.power.has_switched:
            yield "its power_off script exits with 0", ("end_script", 0)
    elif view.service.has_daemon:
        yield "its daemon exits", ("end_script", 0)
    elif view.script == "leader" and mode is Mode.ANY:
        yield "its leader script exits with 0, and leaves a daemon", ("launch",)
    elif view.script == "follower" or (view.script and mode is Mode.ONESHOT):
        yield f"its {view.script} script exits with 0", ("end_script", 0)
    if view.service.is_parked:
        yield "its parked daemon exits", ("end_daemon",)
    if not view.is_up:
        yield "the node starts", ("start",)
    elif view.is_frozen:
        yield "the node wakes", ("wake",)
    elif view.has_late_reports:
        yield "the node reads its late reports", ("read_reports",)


def _faults(view: View, bounds: Bounds) -> Iterator[tuple[str, Event]]:
    """Yield the faults of a host. An idle follower gets none, because they would look like a partition."""
    if view.script in ("leader", "follower") and not (view.is_terminated or view.service.has_daemon):
        yield f"its {view.script} script fails", ("end_script", 1)
    if view.script == "leader" and not view.is_terminated and bounds.restarts:
        yield "its leader script exits with 0", ("end_script", 0)
    if view.leads and view.is_holder and not view.is_frozen:
        yield "the operator restarts the script", ("restart_script",)
    if view.is_up and (view.leads or view.is_holder or view.script or view.service.is_parked):
        yield "the node crashes", ("crash",)
        yield "the guard crashes", ("crash_guard",)
        if not view.is_frozen:
            yield "the node freezes", ("freeze",)
        if not view.has_late_reports:
            yield "reports are late from now on", ("delay_reports",)
