"""Text for people: notes of the core as log lines and events, and log entries as one line each.

A `Note` is how the Raft core reports something that it has done: a kind, and a dictionary of values.
"""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from zraft.machines import feature_level
from zraft.raft.log import Log
from zraft.raft.ready import Note
from zraft.raft.types import Ballot, Entry, EntryKind, Index, Membership, decode_membership
from zraft.wire.event_types import (
    Body,
    CandidacyEvent,
    DataLostEvent,
    HookEvent,
    HookState,
    MembershipEvent,
    TransferEvent,
    VoteEvent,
)
from zraft.wire.job_stop import Start, Stop, StopProved
from zraft.wire.requests import Batch, EntryView, OwnedSessionChange, Status
from zraft.wire.script_exit import ExitReason, Result, result_of
from zraft.wire.script_lease import Drain, LeaseChange, ScriptLease
from zraft.wire.script_lease import read_entry as read_lease_entry
from zraft.wire.transfer_words import reworded

COMMANDS_SHOWN_MAX = 3
"""Number of commands of one batch that are written out."""
ENTRIES_MAX = 1_000
"""The most entries that `recent_entries` returns. It formats them in one step, while heartbeats wait."""
BYTES_MAX = 1 << 20
"""The most bytes of entries that `recent_entries` formats, for the same reason."""
_LINES: dict[str, tuple[str, str]] = {
    "pre_vote_requested": ("INFO", "pre-vote requested for term {term}"),
    "vote_requested": ("INFO", "vote requested for term {term}"),
    "vote_granted": ("INFO", "vote granted to {candidate} in term {term}"),
    "vote_refused": ("INFO", "vote refused to {candidate} in term {term}: {reason}"),
    "majority_won": ("INFO", "elected leader in term {term}: votes of {votes}"),
    "candidacy_lost": ("INFO", "election lost in term {term}: {ending}"),
    "term_update": ("INFO", "term update: {before} -> {term}"),
    "outdated_term": ("INFO", "outdated term {term} from {source}, now {current}"),
    "leader_reset": ("INFO", "following leader {leader}"),
    "round_lost": ("WARNING", "no quorum answered heartbeat round {round}"),
    "data_lost": ("ERROR", "{node} has lost its data: zraft member replace {node}"),
    "data_back": ("INFO", "{node} has its data again and counts towards quorums"),
    "entries_lost": ("WARNING", "disk of {node} has lost log entries from {index} on; sending them again"),
    "rolled_back": ("WARNING", "disk was rolled back to entry {last}, behind {index}; the leader sends the rest again"),
    "moving": ("INFO", "moving {node} to {address}"),
    "refilled": ("INFO", "restored log entries that the disk had lost, up to {index}"),
    "strange": ("WARNING", "dropped invalid message from {source}: {reason}"),
    "membership": ("INFO", "recording the data directories of {registered}, to notice if one is lost"),
    "membership_change": ("INFO", "changing membership: voters {voters}; learners {learners}"),
    "replaced": ("INFO", "{new} replaces {old}, which is gone"),
    "snapshot_sent": ("INFO", "sending snapshot to {target}: last index {index}, {size} bytes"),
    "snapshot_installed": ("INFO", "installed snapshot from {source}, last index {index}"),
    "disk_stalled": ("ERROR", "disk stalled: transferring leadership to {target}"),
    "transfer": ("INFO", "leadership transfer to {target}: {outcome}"),
    "told_to_stand": ("INFO", "told by {leader} to take over{reason}"),
}
"""The log level and the template of the line, for each kind of note."""
_VOTES = {
    "pre_vote_requested": "requested",
    "vote_requested": "requested",
    "vote_granted": "granted",
    "vote_refused": "refused",
}
_ENDINGS = {
    "timeout": "no majority answered in time",
    "refused": "a majority refused",
    "another_leads": "another node leads this term",
    "higher_term": "a node has a higher term",
}
_STOP_ENTRIES = {
    Stop: "stop requested by command",
    StopProved: "stop confirmed; no node runs the job",
    Start: "start requested by command",
}
_decode_batch = msgspec.msgpack.Decoder(Batch).decode
_decode_ballot = msgspec.msgpack.Decoder(Ballot).decode
_decode_session = msgspec.msgpack.Decoder(OwnedSessionChange).decode
Describer = Callable[[bytes], str]
"""Turns one command of a machine into text; never raises."""


def line(note: Note) -> tuple[str, str]:
    """Return log level and text for `note`."""
    level, form = _LINES[note.kind]
    data: dict[str, Any] = dict(note.data)
    if note.kind == "majority_won":
        data["votes"] = ", ".join(data["votes_for"])
    elif note.kind == "transfer":
        outcome = "target told to take over" if data["done"] else "aborted, target did not catch up in time"
        why = data["why"].text
        data["outcome"] = f"{outcome} ({why})" if why else outcome
    elif note.kind == "told_to_stand":
        why = reworded(data["why"]).text
        data["reason"] = f": {why}" if why else ""
    elif note.kind == "membership_change":
        data = {name: ", ".join(nodes) or "none" for name, nodes in data.items()}
    elif note.kind == "candidacy_lost":
        data["ending"] = _ENDINGS[data["outcome"]]
    return level, form.format(**data)


def event(note: Note) -> Body | None:
    """Return the event for `note`; None if it is only logged."""
    fields: dict[str, Any] = dict(note.data)
    if note.kind in _VOTES:
        fields.setdefault("pre", note.kind == "pre_vote_requested")
        return VoteEvent(what=_VOTES[note.kind], **fields)
    match note.kind:
        case "majority_won" | "candidacy_lost":
            fields.setdefault("outcome", "won")
            return CandidacyEvent(**fields)
        case "transfer" | "told_to_stand":
            fields.setdefault("done", True)
            why = reworded(fields.pop("why"))
            return TransferEvent(why=why.text, reason=str(why.reason), failure=why.failure, **fields)
        case "data_lost":
            return DataLostEvent(**fields)
    return None


def membership_event(entry: Entry) -> MembershipEvent:
    """Return the event for a committed membership."""
    current = decode_membership(entry.data)
    return MembershipEvent(
        index=entry.index,
        term=entry.term,
        voters=current.voters,
        outgoing=current.outgoing,
        learners=current.learners,
        registered=tuple(sorted(current.disk_ids)),
    )


def hook_line(event: HookEvent) -> tuple[str, str]:
    """Return log level and text for a `hook` event."""
    subject = f"hook {event.event} #{event.seq}"
    if event.state == HookState.OUTPUT:
        return "INFO", f"{subject} | {event.line}"
    is_cancelled = bool(event.target) and event.reason == ExitReason.FINISH
    reason = "cancelled" if is_cancelled else event.reason
    facts = {
        "target": event.target or None,
        "reason": None if reason == ExitReason.EXIT else reason,
        "exit code": event.exit_code,
        "signal": event.signal,
        "duration ms": event.duration_ms,
        "to repair": event.to_repair or None,
    }
    details = ", ".join(f"{name} {value}" for name, value in facts.items() if value is not None)
    if event.state == HookState.STARTED and event.is_bundled:
        details = "bundled script"
    if event.target_answered:  # The target of a power-off.
        details += f"; {event.target} answered"
    level = "INFO"
    if event.needed_sigkill and not is_cancelled:
        details += "; needed SIGKILL"
        level = "WARNING"
    if result_of(event) is Result.FAILED:
        level = "ERROR"
    suffix = f": {details}" if details else ""
    return level, f"{subject} {event.state}{suffix}"


def status_line(status: Status) -> str:
    """Return the status of a node as one log line."""
    return (
        f"leader={status.leader} voted_for={status.voted_for} commit={status.commit_index} "
        f"applied={status.last_applied} last={status.last_index} healthy={status.healthy}"
    )


def recent_entries(log: Log, count: int, until: Index, describers: Mapping[str, Describer]) -> list[EntryView]:
    """Return up to `count` entries, newest first, ending at index `until` (0: at the last one).

    ENTRIES_MAX and BYTES_MAX apply.
    """
    newest = min(until, log.last_index) if until > 0 else log.last_index
    oldest = max(log.first_index, newest + 1 - min(count, ENTRIES_MAX))
    views: list[EntryView] = []
    size = 0
    for index in range(newest, oldest - 1, -1):
        entry = log.entry(index)
        size += len(entry.data)
        if views and size > BYTES_MAX:
            break
        views.append(view(entry, index <= log.last_applied, describers))
    return views


def view(entry: Entry, committed: bool, describers: Mapping[str, Describer]) -> EntryView:
    """Return one entry as text for `zraft status NODE` and `zraft log show`."""
    kind = EntryKind(entry.kind).name.lower()
    return EntryView(entry.index, entry.term, kind, entry_text(entry, describers), committed, entry.time_ms)


def entry_text(entry: Entry, describers: Mapping[str, Describer]) -> str:
    """Return the content of `entry` on one line; never raises, not even for invalid data."""
    try:
        return _entry_text(entry, describers)
    except (msgspec.MsgspecError, ValueError) as error:
        return f"{len(entry.data)} bytes that cannot be decoded: {error}"


def abridged(entry: Entry, batch: Batch) -> Entry:
    """Return a smaller copy of `entry` for display: the commands that its text only counts are emptied."""
    shown = batch.commands[:COMMANDS_SHOWN_MAX]
    short = msgspec.structs.replace(batch, commands=shown + [b""] * (len(batch.commands) - len(shown)))
    return msgspec.structs.replace(entry, data=msgspec.msgpack.encode(short))


def _entry_text(entry: Entry, describers: Mapping[str, Describer]) -> str:
    match entry.kind:
        case EntryKind.NOOP:
            text = f"{_decode_ballot(entry.data).leader} leads term {entry.term}"
        case EntryKind.COMMAND:
            text = _batch_text(_decode_batch(entry.data), describers)
        case EntryKind.SESSION:
            closes = _decode_session(entry.data).closes
            text = f"session {closes} closed" if closes else f"session {entry.index} opened"
        case EntryKind.MEMBERSHIP:
            text = _membership_text(decode_membership(entry.data))
        case EntryKind.SCRIPT_LEASE:
            text = _lease_text(read_lease_entry(entry.data))
        case EntryKind.TICK:
            text = "the nodes compare their states" if entry.data else "time update"
        case _:
            text = f"{len(entry.data)} bytes"
    return text


def _lease_text(change: LeaseChange) -> str:
    if isinstance(change, ScriptLease):
        return f"{change.node} may run the job in term {change.term}"
    if isinstance(change, Drain):
        return f"{change.node} {'drained' if change.is_drained else 'undrained'}"
    if isinstance(change, Stop | StopProved | Start):
        return _STOP_ENTRIES[type(change)]
    return "hooks paused" if change.paused else "hooks resumed"


def _membership_text(membership: Membership) -> str:
    groups = {"outgoing": membership.outgoing, "learners": membership.learners}
    clauses = [f"voters {', '.join(membership.voters)}"]
    clauses += [f"{name} {', '.join(nodes)}" for name, nodes in groups.items() if nodes]
    for node, move in (membership.moves or {}).items():
        clauses.append(f"{node} moves to {move.to.peer}" if move.to else f"{node} at {membership.endpoints[node].peer}")
    if unheard := [node for node in (*membership.voters, *membership.learners) if node not in membership.disk_ids]:
        clauses.append(f"not heard from yet: {', '.join(unheard)}")
    return "; ".join(clauses)


def _batch_text(batch: Batch, describers: Mapping[str, Describer]) -> str:
    describe = describers.get(batch.machine)
    if describe is None:
        return f"{batch.machine}: {len(batch.commands)} commands"
    shown = [describe(command) for command in batch.commands[:COMMANDS_SHOWN_MAX]]
    rest = len(batch.commands) - len(shown)
    more = f"; and {rest} more" if rest else ""
    # The name of that machine is only meant for the error message of a release that does not know it.
    prefix = "" if batch.machine == feature_level.MACHINE else f"{batch.machine} "
    return prefix + "; ".join(shown) + more


def different_pythons(leader: str, own: str, others: Mapping[str, str]) -> list[str]:
    """Return a warning if members run another Python than the leader, apart from the last part of the version.

    Between such versions, limits and results of the language can differ, and with them the answers of a state machine.
    """
    different = {
        node: version for node, version in others.items() if version.rpartition(".")[0] != own.rpartition(".")[0]
    }
    if not different:
        return []
    shown = ", ".join(f"{node} {version}" for node, version in sorted(different.items()))
    return [
        (
            f"nodes run different versions of Python ({leader} {own}, {shown}):"
            " state machines may give different answers; use one version"
        )
    ]
