"""The work of ``zraft job stop``: records the stop, waits for its proof, and checks what remains of the job.

A stop is *proved* once the cluster knows that the last lease holder no longer runs the job. Until then, the leader
reports what the proof waits for, in `StopView.awaits`.

After the proof, the other nodes run their follower hook too, and the command compares the nodes' own reports, the
`Facts`. A `Remnant` is a node on which the job may still be up. It is a *doubt* if zraft merely cannot tell, and the
caller decides whether doubts fail the command. A job is *finishing* while it uses its stop grace. Its *cleanup* is the
run of the follower hook that stops its service.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from math import inf
from typing import NamedTuple

from zraft.admin.job.remains import Kind, Remnant, remains, repair_text
from zraft.admin.job.standby_cleanups import clean_up_standbys
from zraft.client.observe.finish_watch import FinishWatch, stop_grace_s
from zraft.client.observe.ready_wait import POLL_S, Statuses, default_timeout_s
from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.status import ask_all, refuse_old_leader
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import ClusterReplaced, InvalidRequest, Unavailable, ZraftError
from zraft.job.state.job_state import Facts, JobState, job_state
from zraft.job.state.standbys import conditions_of
from zraft.job.state.stop_words import awaited_text, since_text
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.job_stop import REASON_MAX, Awaits, StopView
from zraft.wire.requests import JobStopQuery, JobStopRequest, Outcome

Note = Callable[[str], None]
REQUEST_S = 10.0
"""The longest wait for a leader that takes the request. That covers an election after the loss of a host."""
CLEANUP_PATIENCE_S = 5.0
"""How long a failed follower hook may take to succeed at a retry, and a silent node to come back."""
_ANSWER_S = 1.0
_ROUTINE = (Awaits.LEADER, Awaits.COMMIT)
"""What the proof of every stop waits for, and the command therefore does not report."""
STAYS_STOPPED = "The job stays stopped until you run: zraft job start"
"""Ends each error that comes after the stop was recorded."""


class StopEnded(ZraftError):
    """Another command has started the job while this one waited."""


class Stopped(NamedTuple):
    """A stop that is proved, and that no node's report contradicts."""

    stop: StopView
    doubts: list[Remnant]
    silent: list[NodeId]
    """The voters that did not answer at the last look."""


def stop_job(config: Config, reason: str, timeout_s: float | None, note: Note) -> Stopped:
    """Stop the job; return the stop once it is proved that no copy runs.

    Raises `InvalidRequest` or `Unavailable` if nothing was stopped, and `ZraftError` if the stop lacks its proof, or a
    node reports that the job or its cleanup has not ended.
    """
    if len(reason) > REASON_MAX:
        raise InvalidRequest(f"--reason: {len(reason)} characters are more than {REASON_MAX}; nothing was stopped")
    began = monotonic()
    config, statuses = ask_all(config)
    # By default, also allow for the follower hook, which runs after the job has ended.
    cleanup_s = (config.hooks.timeout_of("follower") or 0) / 1_000
    patience_s = timeout_s or default_timeout_s(config, statuses) + cleanup_s
    set_stopped(config, statuses, patience_s, is_stopped=True, reason=reason)
    before = job_state(statuses)
    for line in _notes(before):
        note(line)
    look = partial(_present_facts, config)
    wait = ProofWait(began + patience_s, note, look, covers_lease=timeout_s is None)
    try:
        stopped = _await_proof(config, wait, may_finish=bool(stop_grace_s(statuses)))
        if timeout_s is None:
            wait.until += cleanup_s
        # The job's last node has just run its follower hook, unless an earlier command has completed the stop.
        was_complete = before.stop is not None and before.stop.awaits is None
        has_asked = clean_up_standbys(config, None if was_complete else before.facts.lease.node, wait.until)
        return _await_proof(config, wait) if has_asked else stopped
    except StopEnded, ClusterReplaced:
        raise
    except ZraftError as error:
        raise ZraftError(f"{error}. {STAYS_STOPPED}") from error


def _await_proof(config: Config, wait: ProofWait, *, may_finish: bool = False) -> Stopped:
    """Poll the leader until the stop is proved. With `may_finish`, also follow the job during its stop grace."""
    with closing(LeaderClient(Topology.of(config), _ANSWER_S)) as leader:
        while True:
            # With a stop grace, the deadline may be minutes away. That time is for the job, not for finding a leader.
            until = min(wait.until, monotonic() + REQUEST_S) if wait.finish.has_begun else wait.until
            try:
                reply = leader.ask(JobStopQuery, max(until, monotonic() + _ANSWER_S), changes=False)
            except ClusterReplaced:
                raise
            except Unavailable as error:
                if may_finish:
                    _follow_finish(config, wait)
                raise _unproved("a leader") from error
            stop = None if reply.result is None else read_result(reply, StopView)
            if may_finish:
                _follow_finish(config, wait)
            if stopped := wait.take(stop, monotonic()):
                return stopped
            time.sleep(POLL_S)  # Only a read can confirm that the stop still stands.


def _follow_finish(config: Config, wait: ProofWait) -> None:
    """Ask the nodes how far a finishing job has come, and have that reported."""
    _, statuses = ask_all(config)
    wait.finish.take(statuses, monotonic())


def _present_facts(config: Config) -> Facts:
    _, statuses = ask_all(config, settings=True)
    return job_state(statuses).facts


def set_stopped(config: Config, statuses: Statuses, timeout_s: float, *, is_stopped: bool, reason: str = "") -> None:
    """Have the leader commit a stop or a start."""
    refuse_old_leader(statuses.values())
    text = reason.encode(errors="backslashreplace").decode()[:REASON_MAX]  # An argument need not be UTF-8.
    request = partial(JobStopRequest, is_stopped=is_stopped, reason=text)
    with closing(LeaderClient(Topology.of(config), _ANSWER_S)) as leader:
        until = monotonic() + min(timeout_s, REQUEST_S)
        reply = leader.ask(request, until, changes=True, check_with="zraft job status")
    if reply.outcome != Outcome.DONE:
        raise InvalidRequest(reply.message)


class ProofWait:
    """Waits for the proof of a stop. The caller polls the leader, and passes each answer to `take`.

    `look` asks the nodes for their reports; there is no other I/O. With `covers_lease`, the deadline `until` is
    extended once, by the time that the last script lease has left.
    """

    def __init__(self, until: float, note: Note, look: Callable[[], Facts], *, covers_lease: bool) -> None:
        self.until = until
        self.finish = FinishWatch(note)
        self._note = note
        self._look = look
        self._proved_at = inf
        """When the nodes' reports first contradicted the proved stop."""
        self._covers_lease = covers_lease
        self._number: int | None = None
        """The number of the stop in the first answer. Another number means that the job was started in between."""
        self._told: set[tuple[str, NodeId | None]] = set()
        """What the proof has waited for, and on which node. Each pair is reported only once."""
        self._gives_up_at = inf
        """When to stop waiting for a follower hook that has failed, or whose node is silent."""

    def take(self, stop: StopView | None, now: float) -> Stopped | None:
        """Return the stop if it is complete, or None to read again; raise `ZraftError` if waiting does not help."""
        if stop is None or self._number not in (None, stop.number):
            raise StopEnded("zraft job start has ended this stop meanwhile, so the job may run; see zraft job status")
        self._number = stop.number
        if stop.awaits is None:
            return self._judge_reports(stop, now)
        if self.finish.finishing:
            if self.finish.obstacle:
                raise ZraftError(f"the stop is recorded, but {self.finish.obstacle}; then repeat this command")
            if now >= self.until:
                raise ZraftError(f"{self.finish.sentence}. The stop goes on; repeat this command to wait longer")
            return None
        if stop.awaits == Awaits.LEASE and self._covers_lease:
            self._covers_lease = False
            self.until += stop.left_ms / 1_000
        if stop.awaits not in _ROUTINE and (stop.awaits, stop.node) not in self._told:
            self._told.add((stop.awaits, stop.node))
            self._note(f"waiting for {awaited_text(stop)}")
        if stop.awaits in (Awaits.REPAIR, Awaits.REPORT):
            self._gives_up_at = min(self._gives_up_at, now + CLEANUP_PATIENCE_S)
            if now >= self._gives_up_at:
                raise _uncleaned(stop, self._look())
        if now >= self.until:
            raise _unproved(awaited_text(stop))
        return None

    def _judge_reports(self, stop: StopView, now: float) -> Stopped | None:
        """Compare a proved stop with the nodes' reports; return None to look again, or raise if the job may be up.

        A node that has just returned, or has not learned of the end of its run yet, gets a moment to catch up.
        """
        facts = self._look()
        found = [*remains(facts)]
        if all(each.is_doubt for each in found):
            return Stopped(stop, found, facts.nodes.down)
        self._proved_at = min(self._proved_at, now)
        if now < min(self.until, self._proved_at + CLEANUP_PATIENCE_S):
            return None
        texts = [each.text for each in sorted(found, key=lambda each: each.is_doubt)]
        raise ZraftError(f"the stop is recorded, but {'; '.join(texts)}; then repeat this command")


def _notes(before: JobState) -> Iterator[str]:
    """Yield what a stop does not do, although one may expect it."""
    if before.stop is not None:
        state = "stopped" if before.facts.finishing_run is None else "being stopped"
        yield f"the job is already {state}, {since_text(before.stop)}"
    elif not before.facts.has_job and not before.facts.nodes.down:
        yield "no node has a job; one that you give now waits for zraft job start"


def _unproved(awaited: str) -> ZraftError:
    """Return the error for a stop whose proof still waits for `awaited`."""
    return ZraftError(
        f"the stop is recorded but not yet proved, so the job may still run: the proof waits for {awaited};"
        " repeat this command to wait longer"
    )


def _uncleaned(stop: StopView, facts: Facts) -> ZraftError:
    """Return the error for a stop that has failed on a node, or whose follower hook has not been reported."""
    if unended := [each.text for each in remains(facts) if (each.node, each.kind) == (stop.node, Kind.UNFINISHED_RUN)]:
        return ZraftError(f"the stop is recorded, but {unended[0]}; then repeat this command")
    if stop.awaits == Awaits.REPAIR:
        why = repair_text(conditions_of(facts.nodes.known.values()).get(stop.node or ""))
    else:
        why = "that node is unreachable, so nothing shows that its follower hook succeeded. Bring the node back"
    others = "".join(f". Also, {each.text}" for each in remains(facts) if each.node != stop.node)
    return ZraftError(
        f"the stop is recorded, but the service may still run on {stop.node}: {why}, and repeat this command;"
        " or make sure yourself that the service is down on that host, and go on"
        f"{others}"
    )
