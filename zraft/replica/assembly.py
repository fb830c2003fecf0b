"""Builds the parts of a replica, each from finished parts, and registers those that act as time passes."""

from collections.abc import Callable
from functools import partial
from math import inf

import msgspec

from zraft.hooks.scheduler import HookScheduler
from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.replica.commitpoll import CommitPoll
from zraft.replica.commitrecord import CommitRecord
from zraft.replica.compaction import Compaction
from zraft.replica.divergence.consequences import Consequences
from zraft.replica.divergence.node import Comparison, Differences
from zraft.replica.divergence.replaycheck import ReplayCheck
from zraft.replica.divergence.verifier import Verifier
from zraft.replica.environment import Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.leaderless import Leaderless
from zraft.replica.leadertasks import LeaderTasks
from zraft.replica.membership.autopilot import Pilot
from zraft.replica.membership.generations import Generations
from zraft.replica.membership.moves import Moves
from zraft.replica.parts import Part, Schedule, Turn
from zraft.replica.requests.pending import PendingRequests
from zraft.replica.requests.querywatches import QueryWatches
from zraft.replica.scripts.placement import Placement
from zraft.replica.scripts.scriptlease import LeaseHolder
from zraft.replica.scripts.scriptstatus import ScriptStatus
from zraft.replica.stalls import StallDetector
from zraft.replica.status import StatusReporter
from zraft.replica.upgrades.handover import Handovers


class Parts(msgspec.Struct):
    """All that a `Replica` drives beside the Raft core."""

    generations: Generations
    moves: Moves
    compaction: Compaction
    lease_holder: LeaseHolder
    placement: Placement
    pending: PendingRequests
    query_watches: QueryWatches
    stalls: StallDetector
    replay_check: ReplayCheck
    handovers: Handovers
    reporter: StatusReporter
    comparison: Comparison
    verifier: Verifier
    commit_record: CommitRecord
    leader_tasks: LeaderTasks
    leaderless: Leaderless
    pilot: Pilot | None


def assemble(
    raft: Raft, options: Options, stored: Stored, environment: Environment, *, scheduler: HookScheduler, turn: Turn
) -> Parts:
    """Return the parts around a new core."""
    machines, discovery, addresses = stored.machines, options.discovery, options.addresses
    clock, network, disk, log = environment.clock, environment.network, environment.disk, environment.log
    differences = Differences(
        raft.id, {each.machine: each for each in stored.differences if machines.has(each.machine)}
    )
    generations = Generations(raft, stored.mark, addresses, environment, log)
    moves = Moves(raft, addresses, network, environment.secrets, log)
    compaction = Compaction(raft, machines, disk, network, clock, bytes_min=options.snapshot_bytes, log=log)
    lease, placement = _scripts(raft, stored, environment, scheduler, differs=bool(differences.refusal()))
    pending = PendingRequests(
        raft,
        machines,
        environment,
        addresses,
        bars_removed=bool(discovery),
        split_brain=generations.split_brain,
        log_limit=compaction.limit,
        asked_to_lead=placement.asked_to_lead,
    )
    queries = QueryWatches(raft, machines, network, differences.refusal, pending.usage)
    stalls = StallDetector(raft, log)
    replay = ReplayCheck(machines, environment.replay_digester, stored.digests, log)
    handovers = Handovers(raft, machines, environment.export, log)
    scripts = ScriptStatus(raft, machines, scheduler, lease, placement)
    sources = generations, moves, scripts, differences, stalls, compaction, replay, handovers, pending.levels
    reporter = StatusReporter(raft, machines, options, environment, turn, *sources, role_since=turn.now)
    changed = Consequences(differences, placement, pending.watches, queries, environment.publisher, reporter.publish)
    comparison = Comparison(
        raft, machines, environment.digester, pending.usage, known=differences, log=log, on_change=changed
    )
    lookup = discovery.lookup if discovery else None
    return Parts(
        generations,
        moves,
        compaction,
        lease,
        placement,
        pending,
        queries,
        stalls,
        replay,
        handovers,
        reporter,
        comparison,
        Verifier(raft, comparison, stalls, network, options.compare_every_ms),
        CommitRecord(raft, disk, stored.recovered.committed.index),
        LeaderTasks(raft, machines, environment.random),
        Leaderless(raft, log, moves.is_refused, slowness=environment.host.why_slow, lookup=lookup),
        None if discovery is None else Pilot(raft, discovery, lease, log),
    )


def _scripts(
    raft: Raft, stored: Stored, environment: Environment, scheduler: HookScheduler, *, differs: bool
) -> tuple[LeaseHolder, Placement]:
    lease = LeaseHolder(
        raft,
        stored.machines,
        scheduler,
        clock=environment.clock,
        send=environment.network.send,
        guard=environment.guard,
        draw_secret=environment.secrets.randbytes,
        log=environment.log,
        past=stored.runs,
    )
    past = [*stored.hook_events, *stored.runs.alone]
    return lease, Placement(raft, stored.machines, scheduler, lease, environment, past=past, differs=differs)


def schedules(
    raft: Raft, machines: Machines, parts: Parts, turn: Turn, wall_ms: Callable[[], int]
) -> dict[bool, Schedule]:
    """Return what runs before the core's `Ready` and after the jobs, by whether the node leads."""
    pending, tasks, handovers, pilot = parts.pending, parts.leader_tasks, parts.handovers, parts.pilot
    expiry, watches, levels, verifier = pending.expiry, pending.watches, pending.levels, parts.verifier
    generations, moves, replay, compaction = parts.generations, parts.moves, parts.replay_check, parts.compaction
    queries, record, poll = parts.query_watches, parts.commit_record, CommitPoll(raft)
    placement, publish_status, of_leader = parts.placement, parts.reporter.publish, partial(Part, is_for_leader=True)
    early = [
        Part(pending.handle_early, lambda _: pending.deadline),
        of_leader(tasks.propose, tasks.deadline, polls=lambda: tasks.polls),
        of_leader(levels.propose, None, polls=lambda: not levels.is_done),
        of_leader(lambda now: expiry.propose(now, turn.is_late), lambda _: expiry.deadline),
        of_leader(handovers.turn, handovers.deadline, polls=lambda: handovers.polls),
        of_leader(lambda now: tasks.forget_expired(wall_ms(), now) if machines.keys.next_end_ms else None, None),
        *([] if pilot is None else [Part(pilot.turn, None, due_at=lambda: pilot.look_at)]),
        Part(generations.turn, lambda _: generations.deadline),
        Part(moves.turn, lambda _: moves.deadline, polls=lambda: moves.polls),
        Part(verifier.turn, None, due_at=lambda: verifier.due_at),
        Part(replay.turn, None, polls=lambda: replay.is_comparing),
    ]
    late = [
        Part(None, lambda _: compaction.deadline, polls=lambda: compaction.deadline < inf),
        # Long polls time out by the start of the turn, so that slow jobs do not count against a client.
        Part(lambda _: pending.turn(turn.now), lambda _: watches.deadline),
        Part(lambda _: queries.turn(turn.now), lambda _: queries.deadline),
        # Like the core, the script lease has its deadline in quiet turns too.
        Part(lambda now: placement.turn(now, publish_status), None),
        Part(lambda now: poll.turn(now, is_watched=watches.is_waiting), lambda _: poll.deadline),
        Part(record.turn, lambda _: record.deadline),
    ]
    return {leads: Schedule(early, late, leads=leads) for leads in (False, True)}
