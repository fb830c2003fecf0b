"""The errors of calls that got no usable answer. Each message says whether the call may have had an effect."""

from collections.abc import Callable
from typing import Any

from zraft.client.calls.call import Call
from zraft.client.transport.route import Route
from zraft.client.transport.setbacks import Setback, unserved_error
from zraft.errors import (
    OutcomeUnknown,
    SessionExpired,
    Unavailable,
    ZraftError,
)
from zraft.raft.types import NodeId
from zraft.system.socket_paths import describe_unseen
from zraft.wire import requests


def fail_all(calls: list[Call[Any]], make_error: Callable[[], ZraftError]) -> None:
    """Fail each call with an error object of its own."""
    for call in calls:
        call.set_exception(make_error())


def unavailable_error(route: Route, now: float) -> Unavailable:
    """Return the error for a call that timed out without any effect, with advice from what the nodes said."""
    if leader := route.busy_leader(now):
        return Unavailable(f"the request was not served in time; nothing happened; {_busy_advice(leader)}")
    if route.absence:
        return Unavailable(f"{route.absence}; nothing happened")
    return unserved_error(route.of_cluster, route.reasons(), _advice(route))


def _advice(route: Route) -> str:
    """Return what to do about a cause that the client can see; empty if it sees none."""
    if Setback.NAME_UNRESOLVED in route.setbacks:
        return "give the address of that node in the configuration, or try again once its name can be looked up"
    if Setback.KEY_UNCHECKED in route.setbacks:
        return "is a majority of the nodes up? zraft status on a node"
    if route.is_disconnected:
        return describe_unseen(route.endpoints.values()) or "is the cluster running? zraft cluster up"
    return route.unreached_leader()


def unknown_outcome_error(route: Route, now: float) -> OutcomeUnknown:
    """Return the error for a command that timed out after it was sent."""
    leader = route.busy_leader(now)
    return OutcomeUnknown(
        f"the command was sent and not answered in time ({_busy_advice(leader) if leader else route.reasons()}); "
        "it is applied once or never; read the data back, or repeat the command if applying it twice does no harm"
    )


def _busy_advice(leader: NodeId) -> str:
    return f"the leader {leader} is busy with earlier calls of this client: make fewer at a time, or raise timeout_s"


def session_expired_error() -> SessionExpired:
    """Return the error for a command that was in flight when its session expired."""
    return SessionExpired(
        "the session expired while a command was in flight; it was applied before that or never; "
        "read back the data that it changes"
    )


def closed_error() -> Unavailable:
    """Return the error for a call that had no effect before the client was closed."""
    return Unavailable("the client was closed before the call was served; nothing happened")


def closed_in_flight_error() -> OutcomeUnknown:
    """Return the error for a command that was in flight when the client was closed."""
    return OutcomeUnknown("the client was closed while the command was in flight; it is applied once or never")


def interrupted_error() -> OutcomeUnknown:
    """Return the error for a call that was in flight when an exception, such as Ctrl-C, hit the event loop."""
    return OutcomeUnknown("the thread that sent the call was interrupted; the call is carried out once or never")


def invalid_answer(reply: requests.Reply) -> str:
    """Return the error message for a reply that does not fit its request."""
    return f"a node sent an invalid answer (outcome {reply.outcome}); check that all nodes run the same version"
