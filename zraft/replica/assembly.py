"""Builds the parts of a replica in the order of their dependencies, and lists those that act as time passes."""

from collections.abc import Callable
from functools import partial
from math import inf

import msgspec

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.replica.commit_poll import CommitPoll
from zraft.replica.commit_record import CommitRecord
from zraft.replica.compaction import Compaction
from zraft.replica.divergence.consequences import Consequences
from zraft.replica.divergence.node import Comparison, Differences
from zraft.replica.divergence.replay_check import ReplayCheck
from zraft.replica.divergence.verifier import Verifier
from zraft.replica.environment import Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.replica.job.placement import Placement
from zraft.replica.job.status import ScriptStatus
from zraft.replica.job.stop_memory import StopMemory
from zraft.replica.leader_tasks import LeaderTasks
from zraft.replica.leaderless import Leaderless
from zraft.replica.membership.autopilot import Pilot
from zraft.replica.membership.foundings import Foundings
from zraft.replica.membership.generations import Generations
from zraft.replica.membership.moves import Moves
from zraft.replica.parts import Part, Schedule, Turn
from zraft.replica.requests.pending import PendingRequests
from zraft.replica.requests.query_watches import QueryWatches
from zraft.replica.stalls import StallDetector
from zraft.replica.status import StatusReporter
from zraft.replica.upgrades.migration import Migrations


class Parts(msgspec.Struct):
    """All that a `Replica` drives beside the Raft core. Each part's own module explains it."""

    generations: Generations
    foundings: Foundings
    moves: Moves
    compaction: Compaction
    lease_holder: LeaseHolder
    placement: Placement
    pending: PendingRequests
    query_watches: QueryWatches
    stalls: StallDetector
    replay_check: ReplayCheck
    migrations: Migrations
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
    machines = stored.machines
    discovery = options.discovery
    addresses = options.addresses
    clock = environment.clock
    network = environment.network
    disk = environment.disk
    log = environment.log
    differences = Differences(
        raft.id, {each.machine: each for each in stored.differences if machines.has(each.machine)}
    )
    generations = Generations(raft=raft, mark=stored.mark, addresses=addresses, environment=environment, log=log)
    foundings = Foundings(raft, generations, network.send, log)
    moves = Moves(raft=raft, addresses=addresses, network=network, random=environment.secrets, log=log)
    compaction = Compaction(
        raft=raft, machines=machines, disk=disk, network=network, clock=clock, bytes_min=options.snapshot_bytes, log=log
    )
    lease, placement = _job_parts(raft, stored, environment, scheduler, differs=bool(differences.refusal()))
    pending = PendingRequests(
        raft,
        machines,
        environment,
        addresses,
        bars_removed=bool(discovery),
        split_brain=generations.split_brain,
        log_limit=compaction.limit,
        asked_to_lead=placement.asked_to_lead,
        stop_proof=placement.stop_proof,
        check_replaced=placement.removals.refuse_failed_stop,
    )
    queries = QueryWatches(
        raft=raft, machines=machines, network=network, distrust=differences.refusal, usage=pending.usage
    )
    stalls = StallDetector(raft, log)
    replay = ReplayCheck(machines, environment.replay_digester, stored.digests, log)
    migrations = Migrations(raft, machines, environment.export, log)
    scripts = ScriptStatus(raft=raft, machines=machines, scheduler=scheduler, lease=lease, placement=placement)
    reporter = StatusReporter(
        raft=raft,
        machines=machines,
        options=options,
        environment=environment,
        turn=turn,
        generations=generations,
        foundings=foundings,
        moves=moves,
        scripts=scripts,
        differences=differences,
        stalls=stalls,
        compaction=compaction,
        replay_check=replay,
        migrations=migrations,
        levels=pending.levels,
        role_since=turn.now,
    )
    consequences = Consequences(
        differences=differences,
        placement=placement,
        watches=pending.watches,
        query_watches=queries,
        publisher=environment.publisher,
        publish_status=reporter.publish,
    )
    comparison = Comparison(
        raft, machines, environment.digester, pending.usage, known=differences, log=log, on_change=consequences
    )
    lookup = discovery.lookup if discovery else None
    return Parts(
        generations=generations,
        foundings=foundings,
        moves=moves,
        compaction=compaction,
        lease_holder=lease,
        placement=placement,
        pending=pending,
        query_watches=queries,
        stalls=stalls,
        replay_check=replay,
        migrations=migrations,
        reporter=reporter,
        comparison=comparison,
        verifier=Verifier(raft=raft, own=comparison, stalls=stalls, network=network, every_ms=options.compare_every_ms),
        commit_record=CommitRecord(raft, disk, stored.recovered.committed.index),
        leader_tasks=LeaderTasks(raft, machines, environment.random),
        leaderless=Leaderless(raft, log, moves.is_refused, slowness=environment.host.why_slow, lookup=lookup),
        pilot=None if discovery is None else Pilot(raft, discovery, lease, log),
    )


def _job_parts(
    raft: Raft, stored: Stored, environment: Environment, scheduler: HookScheduler, *, differs: bool
) -> tuple[LeaseHolder, Placement]:
    """Return the two parts that run the job. `differs` says whether this node has diverged from the majority."""
    lease = LeaseHolder(
        raft,
        stored.machines,
        scheduler,
        clock=environment.clock,
        send=environment.network.send,
        guard=environment.guard,
        draw_secret=environment.secrets.randbytes,
        log=environment.log,
        memory=StopMemory(stored.machines, stored.last_stop, environment.store_last_stop),
        past=stored.runs,
    )
    # The `hook` events of earlier processes: those that the node has recorded, and those of a guard without its node.
    past = [*stored.runs.recorded, *stored.runs.alone]
    placement = Placement(
        raft=raft,
        machines=stored.machines,
        scheduler=scheduler,
        lease=lease,
        environment=environment,
        past=past,
        records=stored.records,
        differs=differs,
    )
    placement.recorder.observe_late(stored.runs.alone, stored.runs.life)
    return lease, placement


def schedules(
    raft: Raft, machines: Machines, parts: Parts, turn: Turn, wall_ms: Callable[[], int]
) -> dict[bool, Schedule]:
    """Return the schedule of a leader under the key True, and that of any other node under False.

    The early parts run before the core's `Ready` is carried out, and the late ones after the jobs of the `Worker`.

    The first argument of a `Part` is the function to call in a turn, and the second returns when that is due next.
    Either may be None. A turn that has nothing else to do is *quiet*, and skips the parts, unless the `polls` of one
    returns True or its `due_at` has passed.
    """
    pending = parts.pending
    tasks = parts.leader_tasks
    migrations = parts.migrations
    pilot = parts.pilot
    expiry = pending.expiry
    watches = pending.watches
    levels = pending.levels
    verifier = parts.verifier
    generations = parts.generations
    moves = parts.moves
    replay = parts.replay_check
    compaction = parts.compaction
    queries = parts.query_watches
    record = parts.commit_record
    poll = CommitPoll(raft)
    placement = parts.placement
    publish_status = parts.reporter.publish
    leader_part = partial(Part, is_for_leader=True)
    early = [
        Part(pending.handle_early, lambda _: pending.deadline),
        leader_part(tasks.propose, tasks.plan_next_turn, polls=lambda: tasks.polls),
        leader_part(levels.propose, None, polls=lambda: not levels.is_done),
        leader_part(lambda now: expiry.propose(now, turn.is_late), lambda _: expiry.deadline),
        leader_part(migrations.turn, migrations.deadline, polls=lambda: migrations.polls),
        leader_part(lambda now: tasks.forget_expired(wall_ms(), now) if machines.keys.next_end_ms else None, None),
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
