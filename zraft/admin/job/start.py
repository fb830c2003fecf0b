"""The work of ``zraft job start``: has the nodes read their files, ends the stop, and waits for a ready run.

A *stop* is the state that ``zraft job stop`` records in the log. `job.facts` is what the nodes have reported, and
`run.told` is one run as its node has reported it. A job is *finishing* while it uses its stop grace. To *watch* a run
means to wait a while after its start, to see that it does not crash.
"""

from math import inf

from zraft.admin.job.assumed_stop import AssumedStop
from zraft.admin.job.polling import poll
from zraft.admin.job.reread import ANSWER_S, reread_everywhere
from zraft.admin.job.stop import Note, set_stopped
from zraft.client.observe.finish_watch import FinishWatch
from zraft.client.observe.ready_wait import WATCH_S, Statuses, awaited_run, default_timeout_s
from zraft.client.transport.status import ask_all, ask_nodes
from zraft.config import Config
from zraft.errors import InvalidRequest, ZraftError
from zraft.job.state.job_state import Cause, JobState, Phase, job_state
from zraft.job.state.job_words import explain
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.readiness import Readiness
from zraft.wire.requests import HooksRestart, Outcome, Status
from zraft.wire.script_lease import RunState

_OBSTACLES = (
    Cause.NO_FIT_NODE,
    Cause.SLOW_HANDOVER,
    Cause.UNBOUNDED_LEASE,
    Cause.SILENT_IN_PAUSE,
    Cause.TAKEOVER_BLOCKED,
    Cause.POWER_OFF_FAILED,
)
"""The causes of a delayed start that the command reports while it waits."""


def start_job(
    config: Config,
    timeout_s: float | None,
    watch_s: float | None,
    note: Note,
    assume_stopped: NodeId | None = None,
    *,
    progress: Note | None = None,
) -> JobState:
    """End the stop; return the job's state once its run is ready, and has lasted for `watch_s`.

    `assume_stopped` is a node that the job waits for, and on which the operator knows it to be down. For
    `progress`, see `StartWait`.

    Raises `InvalidRequest` or `Unavailable` if the job stays stopped, and `ZraftError` if the run fails or is late.
    """
    config, statuses = ask_all(config)
    # By default, also allow for the time that the cluster waits for a lost host's run to end.
    leases_ms = [each.host_loss.pause_ms for each in statuses.values() if each is not None and each.host_loss]
    timeout_s = timeout_s or default_timeout_s(config, statuses) + max(leases_ms, default=0) / 1_000
    _check_leaders_files(config, job_state(statuses))
    not_reread = reread_everywhere(config)
    began = monotonic()
    if assume_stopped is None:
        assumed = None
        done = "" if job_state(statuses).stop is None else "the stop has ended"
    else:
        assumed = AssumedStop.given(config, assume_stopped)
        assumed.repeat(config, statuses)
        done = f"the job counts as stopped on {assume_stopped}"
    set_stopped(config, statuses, timeout_s, is_stopped=False)
    for line in not_reread:
        note(line)
    return await_start(config, StartWait(began, timeout_s, watch_s, note, done=done, progress=progress), assumed)


def await_start(config: Config, wait: StartWait, assumed: AssumedStop | None = None) -> JobState:
    """Ask the nodes until `wait` is over."""

    def take(config: Config, statuses: Statuses) -> JobState | None:
        if assumed is not None:
            assumed.repeat(config, statuses)
        return wait.take(statuses, monotonic())

    return poll(config, take)


def _check_leaders_files(config: Config, job: JobState) -> None:
    """Refuse to start the job with the variables from before the stop, which may name an old database."""
    if job.stop is None or job.facts.leader is None:
        return
    name = job.facts.leader.node
    # Without a term, this request restarts nothing: the leader only reads its files.
    reply = ask_nodes(config, HooksRestart, nodes=[name], timeout_s=ANSWER_S)[name]
    if reply is not None and reply.outcome == Outcome.INVALID:
        raise InvalidRequest(f"the job stays stopped, since {name} cannot read its files: {reply.message}")


def default_watch_s(leader: Status, progress: Note) -> float:
    """Return how long to watch a new run on this node, and say so."""
    if leader.outage is not None and leader.outage.has_check:
        return 0.0
    progress(
        f"the job has no health check, so this command watches the new run for {WATCH_S:g} s; --watch changes that"
    )
    return WATCH_S


class RunFailed(ZraftError):
    """The run for which a command has waited has failed."""


class StartWait:
    """Waits for a ready run after a start. The caller polls the statuses, and passes them to `take`. No I/O.

    `done` says what the command has already done, if anything, and begins each error message. A run counts as new from
    the time `since` on, which defaults to `began`, the start of the wait. `progress`, if given, takes the place of
    `note` for the steps of a healthy start.
    """

    def __init__(
        self,
        began: float,
        timeout_s: float,
        watch_s: float | None,
        note: Note,
        *,
        done: str = "",
        since: float | None = None,
        progress: Note | None = None,
    ) -> None:
        self._began = began
        self._since = began if since is None else since
        self._prefix = f"{done}, but " if done else ""
        self._timeout_s = timeout_s
        self._watch_s = watch_s
        self._note = note
        self._progress = progress or note
        self._started_at = inf
        """When the ready run started, on the caller's clock; infinite until one is seen."""
        self._finish = FinishWatch(note)
        self._told: set[Cause | None] = set()
        """The obstacles that have been reported, each only once."""

    def take(self, statuses: Statuses, now: float) -> JobState | None:
        """Return the job's state if the wait is over, or None to look again; raise `ZraftError` at a failure."""
        job = job_state(statuses)
        run = awaited_run(statuses, (now - self._since) * 1_000)
        if job.phase is Phase.NONE:  # No node has a job.
            return job
        if job.phase is Phase.STOPPED and job.facts.leader is not None:
            raise ZraftError(f"another command has stopped the job again: {run.text}")
        self._finish.take(statuses, now)
        if self._finish.obstacle:
            raise ZraftError(f"{self._prefix}{self._finish.obstacle}")
        if run.readiness is Readiness.FAILED:
            raise RunFailed(f"{self._prefix}{run.text}; see zraft job status")
        if run.readiness is Readiness.READY:
            return job if self._has_lasted(job, now) else None
        # No run is ready yet. `lack` says why, for the note or for the error at the timeout.
        words = explain(job) if job.cause in _OBSTACLES else None
        lack = run.text if words is None else words.line
        if self._finish.finishing:
            lack += ". That goes on, and the new run starts afterwards"
        if now >= self._began + self._timeout_s:
            hint = "" if "Run: " in lack else "; see zraft job status"  # It would be copied with the command.
            raise ZraftError(f"{self._prefix}after the --timeout of {self._timeout_s:g} s, {lack}{hint}")
        # A handover is slow if the old run had to finish first, which was reported already.
        is_expected = self._finish.has_begun and job.cause is Cause.SLOW_HANDOVER
        if words is not None and job.cause not in self._told and not is_expected:
            self._told.add(job.cause)
            self._note(f"waiting: {lack}")
        return None

    def _has_lasted(self, job: JobState, now: float) -> bool:
        """Return whether the ready run has lasted as long as it is to be watched."""
        if job.run is None or job.run.state is RunState.DONE:  # A hook that has exited with 0 leaves nothing to watch.
            return True
        self._started_at = min(self._started_at, now - job.run.told.ago_ms / 1_000)
        if self._watch_s is None and self._started_at >= self._since:  # An older run needs no watch by default.
            self._watch_s = default_watch_s(job.facts.nodes.known[job.run.node], self._progress)
        return now >= self._started_at + (self._watch_s or 0)
