"""The work of ``zraft job stop``: records the stop, and waits for its proof."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from math import inf

from zraft.client.observe.jobstate import JobState, job_state
from zraft.client.observe.readywait import POLL_S, Statuses, default_timeout_s
from zraft.client.observe.stopwords import awaited_text, since_text
from zraft.client.transport.leaderrequest import LeaderClient, read_result
from zraft.client.transport.status import ask_all, is_removed
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import ClusterReplaced, InvalidRequest, Unavailable, ZraftError
from zraft.machines.featurelevel import STOPS
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.jobstop import REASON_MAX, Awaits, StopView
from zraft.wire.requests import JobStopQuery, JobStopRequest, Outcome
from zraft.wire.scriptlease import RunState

Note = Callable[[str], None]
REQUEST_S = 10.0
"""The longest wait for a leader that takes the request. That covers an election after the loss of a host."""
CLEANUP_PATIENCE_S = 5.0
"""How long a failed follower script may take to succeed at a retry, and a silent node to come back."""
_ANSWER_S = 1.0
_ROUTINE = (Awaits.LEADER, Awaits.COMMIT)


def stop_job(config: Config, reason: str, timeout_s: float | None, note: Note) -> StopView:
    """Stop the job; return the stop once it is proved that no copy runs.

    Raises `InvalidRequest` or `Unavailable` if nothing was stopped, and `ZraftError` if the stop lacks its proof.
    """
    if len(reason) > REASON_MAX:
        raise InvalidRequest(f"--reason: {len(reason)} characters are more than {REASON_MAX}; nothing was stopped")
    began = monotonic()
    config, statuses = ask_all(config)
    patience_s = timeout_s or default_timeout_s(config, statuses) + (config.hooks.timeout_of("follower") or 0) / 1_000
    set_stopped(config, statuses, patience_s, is_stopped=True, reason=reason)
    before = job_state(statuses)
    for line in _notes(before):
        note(line)
    wait = ProofWait(began + patience_s, note, covers_lease=timeout_s is None)
    with closing(LeaderClient(Topology.of(config), _ANSWER_S)) as leader:
        while True:
            try:
                reply = leader.ask(JobStopQuery, max(wait.until, monotonic() + _ANSWER_S), changes=False)
            except ClusterReplaced:
                raise
            except Unavailable as error:
                raise _unproved("a leader") from error
            stop = None if reply.result is None else read_result(reply, StopView)
            if proved := wait.take(stop, monotonic()):
                if warning := silent_nodes_warning(before):
                    note(warning)
                return proved
            time.sleep(POLL_S)  # Only a read can confirm that the stop still stands.


def set_stopped(config: Config, statuses: Statuses, timeout_s: float, *, is_stopped: bool, reason: str = "") -> None:
    """Have the leader commit a stop or a start."""
    known = [each for each in statuses.values() if each is not None]
    old = [each.node for each in known if each.feature_level < STOPS and not is_removed(each, known)]
    if old and job_state(statuses).stop is None:  # An older leader would not answer at all.
        raise InvalidRequest(f"this needs zraft 0.17 or later on all nodes; upgrade {', '.join(old)}")
    text = reason.encode(errors="backslashreplace").decode()[:REASON_MAX]  # An argument need not be UTF-8.
    request = partial(JobStopRequest, is_stopped=is_stopped, reason=text)
    with closing(LeaderClient(Topology.of(config), _ANSWER_S)) as leader:
        until = monotonic() + min(timeout_s, REQUEST_S)
        reply = leader.ask(request, until, changes=True, check_with="zraft job status")
    if reply.outcome != Outcome.DONE:
        raise InvalidRequest(reply.message)


class ProofWait:
    """Judges the linearizable reads of a stop, one after the other. No I/O.

    With `covers_lease`, the deadline `until` moves once, by the time that the last script lease has left.
    """

    def __init__(self, until: float, note: Note, *, covers_lease: bool) -> None:
        self.until = until
        self._note = note
        self._covers_lease = covers_lease
        self._number: int | None = None
        self._told: set[tuple[str, NodeId | None]] = set()
        self._gives_up_at = inf

    def take(self, stop: StopView | None, now: float) -> StopView | None:
        """Return the stop if it is proved, or None to read again; raise `ZraftError` if waiting does not help."""
        if stop is None or self._number not in (None, stop.number):
            raise ZraftError("zraft job start has ended this stop meanwhile, so the job may run; see zraft job status")
        self._number = stop.number
        if stop.awaits is None:
            return stop
        if stop.awaits == Awaits.LEASE and self._covers_lease:
            self._covers_lease = False
            self.until += stop.left_ms / 1_000
        if stop.awaits not in _ROUTINE and (stop.awaits, stop.node) not in self._told:
            self._told.add((stop.awaits, stop.node))
            self._note(f"waiting for {awaited_text(stop)}")
        if stop.awaits in (Awaits.REPAIR, Awaits.REPORT):
            self._gives_up_at = min(self._gives_up_at, now + CLEANUP_PATIENCE_S)
            if now >= self._gives_up_at:
                raise _uncleaned(stop)
        if now >= self.until:
            raise _unproved(awaited_text(stop))
        return None


def _notes(before: JobState) -> Iterator[str]:
    """Yield what a stop does not do, although one may expect it."""
    if before.stop is not None:
        yield f"the job is already stopped, {since_text(before.stop)}"
    elif not before.facts.has_job and not before.facts.nodes.down:
        yield "no node has a job; one that you give now waits for zraft job start"
    elif before.run is not None and before.run.state is RunState.DONE and not before.run.told.restarts:
        own = before.facts.conditions.get(before.run.node)
        if own is not None and not own.cleanup:
            yield f"the leader script has exited, and no follower script stops what it has started on {before.node}"


def silent_nodes_warning(job: JobState) -> str:
    """Return which nodes may owe a cleanup in spite of the proof, which needs only the last holder's report."""
    silent = " ".join(job.facts.nodes.down)
    has_follower_script = any(each.cleanup for each in job.facts.conditions.values())
    if not (silent and has_follower_script):
        return ""
    return (
        f"{silent} did not answer. If the job ran there earlier, nothing shows that your follower script has stopped"
        " the service there; make sure of that yourself"
    )


def _unproved(awaited: str) -> ZraftError:
    return ZraftError(
        f"the stop is recorded but not yet proved, so the job may still run: the proof waits for {awaited};"
        " repeat this command to wait longer"
    )


def _uncleaned(stop: StopView) -> ZraftError:
    if stop.awaits == Awaits.REPAIR:
        why = "its follower script has failed (zraft job logs). Repair that script, wait for the node to retry it"
    else:
        why = "that node does not answer, so nothing shows that its follower script has succeeded. Bring the node back"
    return ZraftError(
        f"the stop is recorded, but the service may still run on {stop.node}: {why}, and repeat this command;"
        " or make sure yourself that the service is down on that host, and go on: zraft job start needs no proof"
    )
