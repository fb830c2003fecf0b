"""An event as one line of text or JSON, for ``zraft events`` and ``zraft monitor``."""

from collections.abc import Iterator

from msgspec.structs import asdict

from zraft.admin.job.history import JobRun
from zraft.admin.job.run_words import why_moved
from zraft.admin.observe.roles import role_word
from zraft.cli.common.hook_words import end_text, with_output
from zraft.monitor.election_words import election_cause, election_outcome
from zraft.raft.types import NodeId, Role
from zraft.text import ascii_json, iso, one_line
from zraft.wire.event_reading import body_of, happened_ms
from zraft.wire.event_types import (
    Body,
    CandidacyEvent,
    DataLostEvent,
    DifferenceEvent,
    EntryEvent,
    FaultEvent,
    HeartbeatEvent,
    HookEvent,
    HookState,
    JobChange,
    JobEvent,
    LogEvent,
    MembershipEvent,
    ProcessEvent,
    RejectedEvent,
    RoleEvent,
    StartedEvent,
    StoppingEvent,
    TransferEvent,
    VoteEvent,
)
from zraft.wire.events import Event, as_json
from zraft.wire.run_record import RunRecord
from zraft.wire.script_exit import ExitReason
from zraft.wire.script_lease import kind_word

_NOT_SHOWN = frozenset(("status", "heartbeat"))
"""Kinds too frequent to print as text: a status each second, and up to hundreds of heartbeats."""
_ROLE_REASONS = {
    "higher_term": "saw a newer term",
    "quorum_lost": "lost quorum",
    "disk_stalled": "its disk stalled",
    "transfer": "leadership transfer",
    "membership": "membership change",
}
"""The reasons for a change of role that are not plain words already."""


def is_shown(event: Event) -> bool:
    """Return whether to print the event as text."""
    return event.kind not in _NOT_SHOWN


def event_as_json(event: Event) -> str:
    """Return the whole record on one line."""
    return ascii_json(as_json(event))


def event_as_text(event: Event, width: int = 0, *, brief: bool = False, dated: bool = False) -> str:
    """Return time (UTC), node, term, role, kind and description on one line.

    `width` is the length of the longest node name. `brief` omits the role, which the monitor's table shows.
    """
    body = body_of(event)
    moment = iso(happened_ms(event, body))
    # Without the date, only the time of day is left: what stands between the T and the final Z.
    clock = moment if dated else moment[moment.index("T") + 1 : -1]
    role = "" if brief else f"{role_word(event.role):<13} "
    # The guard records a hook's event if its node has died. Such an event has the term in its body.
    term = body.term if isinstance(body, HookEvent) and body.by_guard else event.term
    head = f"{clock} {event.node:<{width}} t{term:<3} {role}{event.kind:<8} "
    return one_line(head + _description(event, body))


# -- descriptions, by kind ---------------------------------------------------------------------------------------------


def _description(event: Event, body: Body | None) -> str:  # noqa: PLR0912 - one case for each kind
    """Return what an event says. One of an unknown kind, or with invalid data, is shown as its keys and values."""
    match body:
        case RoleEvent():
            text = _role(body)
        case DifferenceEvent():
            text = f"{body.what}: {body.text}"
        case EntryEvent():
            text = f"{body.index}@{body.term} {kind_word(body.kind)} {body.text}"
        case LogEvent():
            text = f"{body.level} {body.message}"
        case HookEvent():
            text = _hook(body)
        case RunRecord():
            text = _run(body)
        case VoteEvent():
            text = _vote(body)
        case CandidacyEvent():
            text = _candidacy(body)
        case MembershipEvent():
            text = _membership(body)
        case TransferEvent():
            text = _transfer(body)
        case FaultEvent():
            text = _fault(body)
        case DataLostEvent():
            text = f"{body.node} has lost its data"
        case HeartbeatEvent():
            way = "to" if body.what == "sent" else "from"
            text = f"{body.what} {way} {body.peer}, round {body.round}"
        case StartedEvent():
            text = f"zraft {body.version} (pid {body.pid}), {body.entries} entries recovered"
        case RejectedEvent():
            text = f"{body.count} messages dropped on the {body.socket} socket; the last: {body.reason}"
        case StoppingEvent():
            text = body.reason
        case JobEvent(what=JobChange.ASSUMED_STOPPED):
            text = f"assumed to be stopped on {body.node}"
        case ProcessEvent() | JobEvent():
            text = f"{body.what}: {body.reason}" if body.reason else body.what
        case _:
            text = " ".join(f"{key}={value}" for key, value in event.data.items())
    return text


def _role(change: RoleEvent) -> str:
    text = f"{_exact_role(change.role)} in term {change.term}"
    if change.leader is not None and change.role != "leader":
        text += f", follows {change.leader}"
    remarks = [_ROLE_REASONS.get(change.reason, change.reason)] if change.reason else []
    if change.prev_role is not None and change.prev_role != change.role:
        remarks.append(f"was {_exact_role(change.prev_role)}")
    return f"{text} ({', '.join(remarks)})" if remarks else text


def _exact_role(role: str) -> str:
    return "pre-vote candidate" if role == Role.PRE_CANDIDATE else role


def _hook(run: HookEvent) -> str:
    """Return the text for an event of a hook's run: a line of its output, or its new state with the reasons."""
    name = f"{run.event} #{run.seq}"
    if run.state == HookState.OUTPUT:
        return f"{name} output: {run.line}"
    target = f" for {run.target}" if run.target else ""
    state = "could not start" if run.state == HookState.FAILED else run.state
    after = "" if run.duration_ms is None else f" after {run.duration_ms / 1_000:.3f} s"
    details = "; ".join(filter(None, _hook_details(run)))
    text = f"{name}{target} {state}{after}" + (f": {details}" if details else "")
    return with_output(text, run.output) + _failed_check(run)


def _hook_details(run: HookEvent) -> Iterator[str]:
    """Yield why and how a run has ended. Some of the texts are empty."""
    if run.target and run.reason == ExitReason.FINISH:
        yield "cancelled"
    else:
        yield end_text(run)
    if run.called_off:
        yield "that plan was called off"
    if run.signal is not None:
        yield f"signal {run.signal}"
    elif run.exit_code is not None:
        yield f"exit code {run.exit_code}"
    if run.target_answered:
        yield f"{run.target} answered"
    if run.not_powered_off:
        yield f"without a power-off of {run.not_powered_off}"


def _run(record: RunRecord) -> str:
    """Return what a node has heard of a run of the job."""
    run = JobRun(**asdict(record))
    release = f", release {run.release}" if run.release else ""
    state = "not ready yet" if run.ready_ms is None else "ready"
    lasted = f"{'' if run.is_over else 'at least '}{run.duration_ms / 1_000:.3f} s"
    course = f"ended after {lasted}; {why_moved(run)}" if run.ending else f"{state}, after {lasted}"
    return f"job on {run.node} in term {run.term}{release}: {course}"


def _failed_check(body: HookEvent | TransferEvent) -> str:
    """Return the end of a line about a failed health check; empty if none has failed."""
    if not body.check_failure:
        return ""
    output = f": {body.check_output}" if body.check_output else ""
    return f"; health check failed ({body.check_failure}){output}"


def _vote(vote: VoteEvent) -> str:
    text = f"{'pre-vote' if vote.pre else 'vote'} {vote.what}"
    if vote.candidate is not None:
        text += f" to {vote.candidate}"
    text += f" in term {vote.term}"
    return f"{text}: {vote.reason}" if vote.reason else text


def _candidacy(ended: CandidacyEvent) -> str:
    text = f"{election_outcome(ended.outcome)} in term {ended.term} after {ended.duration_ms / 1_000:.3f} s"
    groups = {"votes for:": ended.votes_for, "against:": ended.votes_against, "voters:": ended.expected}
    return "; ".join([text, *_named(groups), f"cause: {election_cause(ended.cause)}"])


def _membership(change: MembershipEvent) -> str:
    unheard = tuple(node for node in (*change.voters, *change.learners) if node not in change.registered)
    groups = {
        "voters": change.voters,
        "former voters": change.outgoing,
        "learners": change.learners,
        "not heard from yet:": unheard,
    }
    return "; ".join(_named(groups))


def _transfer(transfer: TransferEvent) -> str:
    if transfer.target is None:
        text = f"told by {transfer.leader} to take over"
    elif transfer.done:
        text = f"told {transfer.target} to take over"
    else:
        text = f"aborted, since {transfer.target} did not catch up in time"
    why = f"; reason: {transfer.cause.text}" if transfer.why else ""
    return text + why + _failed_check(transfer)


def _fault(cut: FaultEvent) -> str:
    """Return which links of a node fault injection has cut.

    The node's messages to the nodes in `lost_to` are dropped, and so are those from the nodes in `deaf_to`.
    """
    groups = {
        "partitioned from": tuple(node for node in cut.lost_to if node in cut.deaf_to),
        "cannot send to": tuple(node for node in cut.lost_to if node not in cut.deaf_to),
        "cannot receive from": tuple(node for node in cut.deaf_to if node not in cut.lost_to),
    }
    return "; ".join(_named(groups)) or "all links restored"


def _named(groups: dict[str, tuple[NodeId, ...]]) -> list[str]:
    """Return the label and the nodes of each group that is not empty."""
    return [f"{name} {' '.join(nodes)}" for name, nodes in groups.items() if nodes]
