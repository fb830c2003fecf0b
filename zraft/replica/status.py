"""Collects the `Status` of a node from the parts of its replica, and publishes it."""

from math import inf

import msgspec

from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.types import Index, NodeId
from zraft.replica import log_text
from zraft.replica.compaction import Compaction
from zraft.replica.divergence.node import Differences
from zraft.replica.divergence.replay_check import ReplayCheck
from zraft.replica.environment import Environment
from zraft.replica.inputs import Options
from zraft.replica.job.status import ScriptStatus
from zraft.replica.membership.foundings import Foundings
from zraft.replica.membership.generations import Generations
from zraft.replica.membership.moves import Moves
from zraft.replica.parts import Turn
from zraft.replica.stalls import StallDetector
from zraft.replica.upgrades.feature_level import LevelRaiser
from zraft.replica.upgrades.migration import Migrations
from zraft.wire.confidential import Confidential, confidential, shown
from zraft.wire.requests import (
    Status,
    lost_data_warning,
)

BEHIND_MS = 3_000
"""How long a node may have a backlog of entries to apply before its status warns of it."""


class StatusReporter(msgspec.Struct):
    """The sources of a node's status. The reporter only reads them."""

    raft: Raft
    machines: Machines
    options: Options
    environment: Environment
    turn: Turn
    generations: Generations
    foundings: Foundings
    moves: Moves
    scripts: ScriptStatus
    differences: Differences
    stalls: StallDetector
    compaction: Compaction
    replay_check: ReplayCheck
    migrations: Migrations
    levels: LevelRaiser
    role_since: float
    """When this node got its current role."""

    def publish(self) -> None:
        """Publish `status` as an event, without log entries. It is made only when a subscriber wants it."""
        self.environment.publisher.publish_made(Status, self._for_subscribers)

    def _for_subscribers(self) -> Status:
        return self.status(0, 0, with_values=self.options.events_have_values, with_private=True)

    def status(self, log: int, until: Index, *, with_values: bool, with_private: bool) -> Status:
        """Return the status of this node, with up to `log` log entries, ending at index `until` (0: the last one).

        Without values, its entries and warnings show no data of the machines. Without the private parts, the status
        has no `Confidential` warning, no output of a hook and no record of a run.
        """
        raft = self.raft
        role = self.raft.role
        scheduler = self.scripts.scheduler
        now = self.turn.now
        host = self.environment.host
        clock = self.environment.clock
        conflicts = self.generations.forks.conflicts(now) + self.moves.conflicts(now) + host.conflicts()
        warnings = self.generations.warnings() + self.foundings.warnings(now) + conflicts + self._warnings(now)
        warnings += self.scripts.warnings(clock.now_ms(), host.check_result().output) + host.warnings()
        script = scheduler.last_run(clock.now_ms())
        follower_output = scheduler.role_hooks.cleanup_output
        condition = self.scripts.placement.condition
        if not with_private:
            condition = msgspec.structs.replace(condition, own_runs=())
            warnings = [each for each in warnings if not isinstance(each, Confidential)]
            script = script and msgspec.structs.replace(script, output="")  # None stays None.
            follower_output = ""
        return Status(
            node=raft.id,
            role=role.name,
            term=raft.term,
            leader=raft.leader,
            voted_for=raft.voted_for,
            commit_index=raft.log.commit_index,
            last_applied=raft.log.last_applied,
            last_index=raft.log.last_index,
            election_timer_ms=self._election_timer_ms(),
            election_timeout_ms=int(role.timeout_ms),
            warnings=[shown(each, with_values=with_values) for each in warnings],
            first_index=raft.log.first_index,
            time_ms=role.time_ms if isinstance(role, Leader) else 0,
            log=log_text.recent_entries(raft.log, log, until, self.options.describers_for(with_values=with_values)),
            members=self.options.addresses.shown(raft.memberships.current),
            former=self.options.addresses.former(raft.memberships.current),
            script_lease=self.scripts.view(clock.now_ms()),
            role_s=round((clock.now_ms() - self.role_since) / 1_000, 1),
            script=script,
            has_job=scheduler.settings.has_job,
            differences=list(self.differences.by_machine.values()),
            lost_data=sorted(role.reconfiguration.lost) if isinstance(role, Leader) else [],
            store_bytes=self.machines.quota.used_bytes,
            store_bytes_max=self.machines.quota.bytes_max or None,
            store_is_full=self.machines.quota.is_full,
            machines=self.machines.own.views(),
            voters=list(raft.memberships.current.voters),
            outgoing=self._outgoing(),
            hindered=self.stalls.all(),
            replicated=self._replicated(),
            conflicts=conflicts,
            # After a forced recovery: this node's part of the cluster, the other parts that have a leader, and why
            # this node has withdrawn.
            side=self.generations.side(),
            rivals=self.generations.rivals(),
            stays_out=self.generations.stays_out() or self.foundings.stays_out(now),
            other_founding=self.foundings.other_leader(now),
            condition=condition,
            drained=raft.policy.excluded,
            is_cleaning=scheduler.runs.is_cleaning,
            outage=self.scripts.placement.outage(clock.now_ms()),
            last_cleanup=self.scripts.placement.last_cleanup.result,
            follower_output=follower_output,
            shows_data=with_values,
            fails_back=raft.settings.failback_after_ms != inf,
            **host.health(),
        )

    def _replicated(self) -> dict[NodeId, int]:
        role = self.raft.role
        return {name: each.match_index for name, each in role.progress.items()} if isinstance(role, Leader) else {}

    def _outgoing(self) -> list[NodeId]:
        """Return the old voters of a joint consensus. They count again if the leader fails to commit its end."""
        known = self.raft.memberships
        earlier = known.others(self.raft.log.commit_index) if isinstance(self.raft.role, Leader) else ()
        return list(next((each.outgoing for each in (known.current, *earlier) if each.outgoing), ()))

    def _warnings(self, now: float) -> list[str]:
        """Return warnings about divergence, quota and state machines; as leader, also about the followers."""
        role = self.raft.role
        own = [f"{each.text}; {each.advice}" for each in self.differences.by_machine.values()]
        own += [each for each in (self.machines.quota.warning(), self.compaction.limit.warning()) if each]
        own += map(confidential, self.replay_check.warnings + self.machines.own.warnings() + self.migrations.warnings)
        if self.turn.committed and now > self.turn.behind_since + BEHIND_MS:
            own.append("is still applying its log, which has heavy requests; reads and writes wait for that")
        if not isinstance(role, Leader):
            return own
        lost = [lost_data_warning(node) for node in sorted(role.reconfiguration.lost)]
        pythons = {node: each.python for node, each in role.progress.items() if each.python}
        waiting = [*self.stalls.warnings(), *map(confidential, self.levels.warnings(now))]
        return own + lost + waiting + log_text.different_pythons(self.raft.id, self.raft.settings.python, pythons)

    def _election_timer_ms(self) -> int:
        """Return the time since the election timer was reset; for a leader, since the last confirmed heartbeat."""
        role = self.raft.role
        since = role.rounds.confirmed_sent_at if isinstance(role, Leader) else role.timer_from
        return max(0, int(self.environment.clock.now_ms() - since))
