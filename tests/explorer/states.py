"""Numbers the states of a host, and computes each of its transitions once.

The search meets the same state of one host beside many states of the other, so most steps are a lookup.
"""

from collections.abc import Hashable
from copy import copy
from enum import Enum
from types import BuiltinFunctionType, MethodType
from typing import Any, NamedTuple

import msgspec

from tests.explorer.blocking_host import BlockingHost, Heartbeat
from tests.explorer.host import Host, Situation
from tests.explorer.switched_host import SwitchedHost
from zraft.hooks.deciding.following import Following
from zraft.hooks.deciding.health_check import CheckContext
from zraft.hooks.deciding.last_run import LastRun
from zraft.hooks.deciding.probation import Probation
from zraft.hooks.programs import HookSettings, RunContext
from zraft.raft.state import Settings
from zraft.raft.types import Term
from zraft.wire.script_lease import LeaseState, Notice

Event = tuple[str, *tuple[Hashable, ...]]
"""The name of a method of `Host`, and its arguments."""
_PLAIN = frozenset({int, float, bool, str, bytes, type(None), frozenset, msgspec.UnsetType})
"""Immutable types, which are compared and shared as they are."""
_WITHOUT_EFFECT = (HookSettings, Settings, BuiltinFunctionType, RunContext, CheckContext, LastRun, Probation, Following)
"""Types that are ignored when states are compared.

Their values are constant, or are only passed on to hooks, to users and to `Placement`.
"""


class PowerView(NamedTuple):
    """What the search must know of a host with a power-off hook. See `SwitchedHost`."""

    is_suspended: bool = False
    has_switched: bool = False
    has_failed_power_off: bool = False


class ServiceView(NamedTuple):
    """What the search must know of a host whose follower hook blocks. See `BlockingHost`."""

    objection: str = ""
    has_daemon: bool = False
    """Whether the running leader hook has exited, and left a daemon."""
    is_parked: bool = False
    has_processes: bool = False
    has_failed_stop: bool = False
    has_waited_out: bool = False
    is_waiting: bool = False
    has_memory: bool = False
    heartbeats: frozenset[Heartbeat] = frozenset()
    """The heartbeats that the other host may receive now."""
    signs: frozenset[Notice] = frozenset()
    """The signs of life that the other host may receive now."""


class View(NamedTuple):
    """What the search must know of a host to list the possible events."""

    is_in_effect: bool
    """Whether the leader hook runs, or has left effects."""
    script: str
    """The event of the hook that runs; empty if none does."""
    is_terminated: bool
    """Whether that hook has got SIGTERM."""
    notices: frozenset[Notice]
    is_up: bool
    is_frozen: bool
    has_late_reports: bool
    power: PowerView
    service: ServiceView
    term: Term = 0
    leads: bool = False
    is_holder: bool = False
    """Whether the node has a script lease."""
    is_confirmed: bool = False
    """Whether a quorum has answered in this tick, so that another answer changes nothing."""
    applied: int = 0
    proposal: bytes | None = None
    stop_proof: Situation | None = None
    can_finish: bool = False
    is_finishing: bool = False
    """Whether the job is in a planned stop."""
    has_finished: bool = False
    """Whether the job has exited, and only the planned stop keeps it from starting again."""


class HostStates:
    """The known states of one host. The first has the number 0."""

    def __init__(self, first: Host) -> None:
        self._hosts: list[Host] = []
        self._numbers: dict[Hashable, int] = {}
        self._parts: dict[Hashable, tuple[int]] = {}
        """A short key for each value that is part of a state, so that states stay small and hash quickly."""
        self._steps: dict[tuple[int, Event], int] = {}
        """The transitions that were computed: the next state, by state and event."""
        self.views: list[View] = []
        self.reached: set[Situation] = set()
        self._add(first)

    def after(self, state: int, event: Event) -> int:
        """Return the state after an event."""
        if (found := self._steps.get((state, event))) is None:
            host = _copy(self._hosts[state], {})
            method, *arguments = event
            getattr(host, method)(*arguments)
            host.settle()
            self.reached |= host.reached
            host.reached = frozenset()
            found = self._steps[state, event] = self._add(host)
        return found

    def _add(self, host: Host) -> int:
        """Return the number of a host's state, and give it one if the state is new."""
        # This is part of the state by itself, because it depends on `LastRun`, which `_value_of` ignores.
        can_finish = host.node is not None and host.node.scheduler.can_finish
        # So are the settings that a change of the job computes.
        settings = None if host.node is None or not host.node.has_reloaded else host.node.scheduler.settings
        terms = settings and (settings.job_term, settings.rebooted_term)
        number = self._numbers.setdefault((self._value_of(host, {}), can_finish, terms), len(self._hosts))
        if number == len(self._hosts):
            self._hosts.append(host)
            self.views.append(_view_of(host))
        return number

    def _value_of(self, item: Any, seen: dict[int, int]) -> Hashable:
        """Return a value that is equal for two objects if all their attributes are, at any depth.

        `seen` numbers the objects that were already visited, by their ids, so that cycles end.
        """
        kind = type(item)
        if kind is dict:  # The environment and the arguments in an order do not affect later events.
            relevant = {**item, "env": None, "argv": None} if "env" in item else item
            parts = [*item, *relevant.values()]
        elif isinstance(item, _WITHOUT_EFFECT):
            return None
        elif isinstance(item, list | tuple | set):
            parts = sorted(item) if kind is set else [*item]
        elif isinstance(item, Enum):
            return item
        elif isinstance(item, msgspec.Struct):
            parts = [kind.__name__, *msgspec.structs.astuple(item)]
        elif kind is MethodType:
            parts = [item.__self__]
        elif id(item) in seen:
            return "same", seen[id(item)]
        else:
            seen[id(item)] = len(seen)
            parts = [" ".join(vars(item)), *vars(item).values()]
        value = tuple([each if type(each) in _PLAIN else self._value_of(each, seen) for each in parts])
        return self._parts.setdefault(value, (len(self._parts),))


def _copy(item: Any, made: dict[int, Any]) -> Any:
    """Return a deep copy that shares what never changes, such as orders. `copy.deepcopy` takes ten times as long.

    `made` has the copies so far, by the ids of their originals.
    """
    kind = type(item)
    if kind is dict and "kind" not in item:  # A dictionary with the key "kind" is an order for the guard.
        return {key: each if type(each) in _PLAIN else _copy(each, made) for key, each in item.items()}
    if kind is list or kind is set:
        return kind([_copy(each, made) for each in item])
    if kind is MethodType:
        return MethodType(item.__func__, _copy(item.__self__, made))
    if kind is LeaseState:
        return copy(item)
    if kind in _PLAIN or isinstance(item, tuple | dict | Enum | msgspec.Struct | BuiltinFunctionType):
        return item
    if id(item) not in made:
        twin = made[id(item)] = object.__new__(kind)
        vars(twin).update(_copy(vars(item), made))
    return made[id(item)]


def _power_view_of(host: Host) -> PowerView:
    if not isinstance(host, SwitchedHost):
        return PowerView()
    return PowerView(host.is_suspended, host.has_switched, host.has_failed_power_off)


def _service_view_of(host: Host) -> ServiceView:
    if not isinstance(host, BlockingHost):
        return ServiceView()
    heartbeat = host.heartbeat
    return ServiceView(
        objection=host.objection,
        has_daemon=host.script is not None and host.script.has_daemon,
        is_parked=host.parked is not None,
        has_processes=host.has_processes,
        has_failed_stop=host.has_failed_stop,
        has_waited_out=host.has_waited_out,
        is_waiting=host.is_waiting,
        has_memory=host.has_memory,
        heartbeats=host.clean_heartbeats if heartbeat is None else host.clean_heartbeats | {heartbeat},
        signs=host.signs_of_life | host.failure_notices,
    )


def _view_of(host: Host) -> View:
    script = host.script
    node = host.node
    view = View(
        is_in_effect=host.is_in_effect,
        script="" if script is None else script.order["event"],
        is_terminated=bool(script and script.reason),
        notices=host.notices,
        is_up=node is not None,
        is_frozen=host.is_frozen,
        has_late_reports=host.late_reports is not None,
        power=_power_view_of(host),
        service=_service_view_of(host),
    )
    if node is None:
        return view
    raft = node.raft
    is_holder = bool(node.scheduler.life.lease_term)
    return view._replace(
        term=raft.term,
        leads=raft.is_established,
        is_holder=is_holder,
        is_confirmed=raft.confirmed_at == host.now_ms(),
        applied=raft.applied,
        proposal=raft.proposal,
        stop_proof=node.stop_proof(),
        can_finish=node.scheduler.can_finish,
        is_finishing=node.scheduler.life.is_finishing,
        has_finished=node.is_leaving and node.scheduler.life.awaits_restart,
    )
