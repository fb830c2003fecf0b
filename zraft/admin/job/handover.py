"""Follows the stop of the job on the former leader, after a transfer of leadership or the end of a pause."""

from math import inf

from zraft.admin.job.polling import poll
from zraft.client.observe.ready_wait import Statuses
from zraft.config import Config
from zraft.job.state.job_state import job_state
from zraft.job.state.job_words import explain, handover
from zraft.job.state.standbys import failback_warning
from zraft.raft.policy import Rank
from zraft.system.clock import monotonic
from zraft.wire.fitness import Condition, rank_of

CLEANUP_S = 1.0
"""How long to wait for a follower hook alone. One that takes longer is reported, and goes on."""


def await_old_job(config: Config, timeout_s: float | None) -> Statuses:
    """Wait until the processes of the job that was given up are gone; return the last statuses."""
    began = monotonic()

    def take(_: Config, statuses: Statuses) -> Statuses | None:
        return statuses if monotonic() - began >= min(timeout_s or inf, patience_s(statuses)) else None

    return poll(config, take)


def patience_s(statuses: Statuses) -> float:
    """Return how long the stop of the old job is worth waiting for in all; 0 if it is over, or has failed."""
    job = job_state(statuses)
    old = statuses.get(job.facts.lease.node or "")
    if old is None or old.condition is None or old.host_loss is None:
        return 0
    if job.is_blocked or job.is_paused or job.facts.lease.held or old.condition.has_stuck_run:
        return 0
    if old.condition.has_unfinished_run:  # zraft may yet have to kill these processes.
        return old.host_loss.pause_ms / 1_000
    return CLEANUP_S if old.condition.is_holder or job.facts.lease.power_off is not None else 0


def handover_note(statuses: Statuses) -> str:
    """Return why the new leader does not start the job yet; empty unless it waits for the job's last node."""
    job = job_state(statuses)
    holder = job.facts.lease.power_off
    if holder is None or not holder.is_awaited or job.is_paused or job.stop is not None:
        return ""
    words = explain(job) if job.is_blocked else None
    return (words or handover(job.facts)).line


def move_at_resume(statuses: Statuses) -> str:
    """Return where the job goes when a pause ends, from the statuses before that; empty if it is left alone."""
    job = job_state(statuses)
    leader = job.facts.leader
    lease = job.facts.lease
    if leader is None or lease.node is None or not (job.is_paused and job.facts.has_job) or job.stop is not None:
        return ""
    rank = rank_of(job.facts.conditions.get(leader.node, Condition()))
    keeps_leading = rank is Rank.FIT and not failback_warning(statuses, leader.node)
    if lease.node != leader.node:
        target = leader.node if keeps_leading else "the next leader"
        wait = "" if statuses.get(lease.node) else f", once it is known to have stopped on {lease.node}"
        return f"the job moves from {lease.node} to {target}{wait}"
    if not keeps_leading:
        return f"the job moves away from {lease.node} if a better node can take over"
    return "" if lease.held else f"the job restarts on {lease.node}, because leadership changed during the pause"
