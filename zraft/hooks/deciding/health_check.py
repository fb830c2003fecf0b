"""The health check: a program of the user that runs periodically, and decides whether the node is fit to lead.

It has its own guard, so that the check and the other hooks never wait for each other.

`HealthCheck` talks to that guard, and `CheckState` makes the decisions. The check can only be judged together with the
hooks, which start and reconfigure the service that it tests. `CheckContext` says what they have done. A *role hook* is
the follower hook or `leader_changed`. A *probe* is an extra run of the check soon after the job's start.
"""

from collections.abc import Callable, Mapping
from enum import IntEnum
from math import inf
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.guard.reports import CHECK
from zraft.hooks.programs import base_environment
from zraft.hooks.running.guard_process import GuardProcess
from zraft.hooks.running.guard_reports import Ended, Exited, Failed, GuardReport, Output
from zraft.job.script_env import with_all_variables, with_hidden_line
from zraft.raft.types import NodeId
from zraft.text import one_line, without_colours
from zraft.wire.confidential import Confidential
from zraft.wire.fitness import CHECK_TIMED_OUT
from zraft.wire.script_exit import ExitReason, Result, ScriptExit

OUTPUT_MAX = 200
"""How many characters of the last line of output are kept."""
EARNED_START_MS_MAX = 300_000
"""The limit of the start period that a node grants by itself, after the job was too slow to pass the check."""
AFTEREFFECT_MS = 30_000
"""For how long after its end a role hook may still make the check fail, as by a restart that it does not wait for."""
PROBE_AFTER_MS = 250
"""The time from the job's start to the first probe. Probes go on until the check passes.

Their failures do not count, so a slow service has as much time as `interval_ms` and `fall` give it.
"""
PROBE_EVERY_MS_MAX = 2_000
"""The longest time between two probes."""
PROBING_MS = 60_000
"""For how long after the job's start there are probes, unless the start period is longer."""
FIRST_POLL_MS = 20.0
"""How often to look for the result of the first run. No heartbeat wakes the node before there is a leader."""


class CheckSettings(msgspec.Struct, frozen=True):
    """Settings of the health check."""

    argv: tuple[str, ...]
    """Absolute path and arguments."""
    node: NodeId
    cluster: str
    """Node and cluster name, passed on as ZRAFT_NODE and ZRAFT_CLUSTER."""
    base_env: Mapping[str, str]
    """The node's environment. The check gets the same variables of it as other hooks."""
    cwd: str
    interval_ms: int
    """Time from the start of one run to the start of the next. That one waits if the last still runs."""
    timeout_ms: int
    """Time limit of a run. A longer run counts as a failure."""
    rise: int
    """Number of successes in a row that make an unfit node fit."""
    fall: int
    """Number of failures in a row that make a fit node unfit."""
    user: Mapping[str, Any] | None = None
    env: Mapping[str, str] = frozendict()
    """The configured environment variables. Like `user`, they come from `ScriptEnvironment`."""
    is_required: bool = False
    """Whether an unfit node must not start the job even as the last resort."""
    start_period_ms: int = 0
    """How long after the start of the job failures do not count, unless a run has passed since."""
    is_only_one: bool = False
    """Whether the check passes on one host at a time."""
    inherits_env: bool = False
    is_only_leader: bool = False
    """Whether the check runs only beside the job, and counts as passed at all other times."""


class CheckContext(NamedTuple):
    """What the other hooks of the node have done, as far as the health check must know."""

    leader_run: int = 0
    """The number of the run of the job that is in effect; 0 if none is.

    An automatic restart keeps the number, and so the failures and the start period, unless the check has passed.
    """
    role_run: int = 0
    """The number of the newest successful run of the user's `follower` or `leader_changed` hook."""
    leader: NodeId = ""
    leader_host: str = ""
    too_short_ms: float = 0
    """How long the job's last run has lasted, if it was ended because the check never passed; else 0."""
    lost_run: int = 0
    """The newest run of the leader hook whose daemon is gone; see `Leftovers.lost_run`."""
    is_restarting: bool = False
    """Whether the job is being ended for a restart. No run of the check counts then."""
    leader_run_at: float = 0
    """When `leader_run` has started."""
    job_starts: int = 0
    """How often this process has seen ``zraft job start`` end a stop. A required check runs again after each."""


class Recovery(IntEnum):
    """What may explain that a failing check passes again. Only the last is sure evidence of a repair."""

    OTHER_QUESTION = 0
    """The check has not failed since a hook changed the node's role, and it may test less in the new role."""
    AFTER_SCRIPT = 1
    """The check has not passed between a hook and this failure, so the hook may have caused the failure."""
    SOON_AFTER_SCRIPT = 2
    """The check has passed in between, but failed within `AFTEREFFECT_MS`: the hook may act with a delay."""
    BY_ITSELF = 3
    """No hook explains the failure or the recovery."""


class CheckResult(NamedTuple):
    """What the health check has found; the defaults are those of a node without a check."""

    failure: str = ""
    """How the check fails, such as ``exit code 1``; empty unless it has made the node unfit."""
    is_unchecked: bool = False
    """Whether no run has ended yet."""
    is_required: bool = False
    is_starting: bool = False
    """Whether the start period lasts."""
    is_unproven: bool = False
    """Whether the job is in effect, and no run has passed since its start."""
    confirmed_run: float = inf
    """The number of the role hook's run after which the check has last passed; -1 if the check has failed since."""
    recoveries: int = 0
    """How often a run has passed after a failed run, or has made the node fit."""
    recovery: Recovery = Recovery.BY_ITSELF
    """The kind of the newest recovery."""
    output: str = ""
    """The last line that the failing check has printed. It may hold secrets."""
    is_only_one: bool = False
    """Whether the check passes on one host at a time."""
    link_failure: str = ""
    """Why the host cannot hold its floating IPs. The node finds that out itself, beside the user's check."""
    lacks_address: bool = False
    """Whether a floating IP of the job is not on this host; found in the same way."""
    job_failure: str = ""
    """Why the host could not start the job, by `zraft.hooks.checking.preflight`."""
    cleanup_obstacle: str = ""
    """Why a follower hook that blocks could not start; found in the same way."""
    is_failure_old: bool = False
    """Whether the check failed before the job started, and has not failed `fall` times since."""
    passed_after_loss: int = 0
    """A run number: the `CheckContext.lost_run` with which the newest passed run of the check had started."""
    round_ms: int = 0
    """The longest time until the next run has started and ended; 0 without a check."""
    passed_after_start: float = inf
    """A count: the `CheckContext.job_starts` with which the newest passed run of the check had started."""
    passed_at: float = inf
    """If the newest run has failed: when the last one that passed has ended, by the node's monotonic clock."""

    @property
    def has_passed(self) -> bool:
        """Whether there is a check, and it passes under the job that is in effect."""
        return bool(self.round_ms) and not (self.failure or self.is_unchecked or self.is_unproven)

    @property
    def fails_run(self) -> bool:
        """Whether the run of the job that is in effect has failed by the check."""
        return bool(self.failure) and not (self.is_starting or self.is_failure_old)


class HealthCheck:
    """Runs the health check. Only `close` blocks.

    If its guard ends, this counts as a failure, and the next run gets a new guard. All these guards share the file
    `lock`, which prevents two of their hooks from running at once.
    """

    def __init__(self, settings: CheckSettings, lock: Path, log: Callable[[str, str], None]) -> None:
        self._state = CheckState(settings)
        self._lock = lock
        self._log = log
        self._guard: GuardProcess | None = None
        self._run = 0
        """Number of the newest run."""
        self.result = self._state.result
        self.deadline = self._state.deadline
        """When to call `turn` next."""

    def turn(self, now_ms: float, context: CheckContext) -> bool:
        """Handle the check's reports, and start the next run if due; return whether `result` has changed.

        Must be called in each turn of the event loop, hence at least once per heartbeat.
        """
        log_line = ""
        self._state.observe(context, now_ms)
        for report in [] if self._guard is None else self._guard.receive():
            log_line = self._state.reported(report) or log_line
        if self._guard is not None and self._guard.closed is not None:
            self._log("ERROR", f"guard of the health check failed: {self._guard.closed}")
            self._guard.close(0, lambda report: None)
            self._guard = None
            lost = Failed(seq=self._run, exit_code=None, reason="its guard has ended")
            log_line = self._state.reported(lost) or log_line
        order = self._state.tick(now_ms)
        if order is not None:
            self._run = order["seq"]
            log_line = self._start(order) or log_line
        if self._guard is not None:
            self._guard.flush()
        if log_line:
            self._log("INFO" if self._state.fit else "ERROR", log_line)
        before = self.result
        self.result = self._state.result
        # Until the first result is there, come back soon to look for it.
        self.deadline = min(self._state.deadline, now_ms + FIRST_POLL_MS if self.result.is_unchecked else inf)
        return self.result != before

    def presume_fit(self) -> None:
        """Count the check as passed until it has failed `fall` times, since it replaces one beside a running job."""
        self._state.fit = True
        self.result = self._state.result

    def set_variables(self, variables: Mapping[str, str]) -> None:
        """Give later runs these variables in place of `CheckSettings.env`."""
        self._state.variables = variables

    def _start(self, order: RunOrder) -> str:
        """Send the order to the guard, which is started if need be; return a log line as `CheckState.reported` does."""
        try:
            self._guard = self._guard or GuardProcess(0, self._lock)
        except OSError as error:
            reason = f"cannot start a process: {error.strerror}"
            return self._state.reported(Failed(seq=self._run, exit_code=None, reason=reason))
        self._guard.tell(order)
        return ""

    def close(self) -> None:
        """End the check that runs."""
        if self._guard is not None:
            self._guard.close(0, lambda report: None)


class CheckState:
    """Decides when the next health check is due, and whether the node is fit to lead. No I/O.

    In each turn, the caller first passes the context to `observe`, then the guard's reports to `reported`, and then
    asks `tick` for the next run. `result` has the outcome.

    A run remembers the context in which it has started. If the job has been started or ended since, the result is
    outdated, and does not count. In the *start period* of the job, failures do not count either.
    """

    def __init__(self, settings: CheckSettings) -> None:
        self._settings = settings
        self.variables = settings.env
        self.fit = False
        """Whether the check passes. The first run decides alone; later it takes `rise` or `fall` runs in a row."""

        # When runs are due.
        self._due_at = 0.0
        """When the next regular run is due."""
        self._probe_at = inf
        """When the next probe is due."""
        self._probe_wait_ms = 0.0
        """The current time between two probes. It doubles with each."""
        self._probing_until = 0.0
        """When the probes end."""

        # The newest run.
        self._is_probe = False
        """Whether the newest run is a probe."""
        self._seq = 0
        """Number of the newest run."""
        self._running = False

        # What decides the fitness, and what explains it.
        self._streak = 0
        """Number of runs in a row that contradict `fit`."""
        self._last_failure = ""
        """The newest failure, as text."""
        self._context = self._run_context = CheckContext()
        """The context now, and at the start of the newest run."""
        self._start_period_until = -inf
        """When the start period of the job ends; ``-inf`` outside of one."""
        self._output = ""
        """The last line that the newest run has printed."""
        self._failed_output = ""
        """The same for the newest run that has failed."""

        # What tells the kinds of `Recovery` apart.
        self._results: set[bool] = set()
        """The results of the runs since a hook last changed the context: True if any passed, False if any failed."""
        self._recovery = Recovery.BY_ITSELF
        self._aftereffect_until = 0.0
        """Until when the last role hook may make the check fail."""
        self._now_ms = 0.0
        self._passed_at = 0.0
        """When the newest run that passed has ended."""

        # What the runs have shown about the hooks. `result` passes this on.
        self._confirmed_run = -1
        """The `CheckContext.role_run` of the last run that counted, if it has passed; else -1."""
        self._recoveries = 0
        """How often a run has passed after a failed run, or has made the node fit."""
        self._proven_run = 0
        """The `CheckContext.leader_run` of the newest run that has passed."""
        self._lost_run_at_pass = 0
        """The `CheckContext.lost_run` of that run."""
        self._job_starts_at_pass = 0
        """The `CheckContext.job_starts` of that run."""
        self._failures_left = 0
        """How many more failures show that the job has failed, if it has started on an unfit node."""

    @property
    def deadline(self) -> float:
        """When the next run is due, so that `tick` must be called."""
        if self._is_due_after_start:
            return self._now_ms
        return min(self._regular_at, self._probe_at)

    @property
    def _regular_at(self) -> float:
        """When the next regular run can start: never while the last one still runs."""
        return inf if self._running and not self._is_probe else self._due_at

    @property
    def _is_due_after_start(self) -> bool:
        """Whether the job waits for a run that begins after ``zraft job start``, and that run can begin now."""
        has_begun = self._run_context.job_starts == self._context.job_starts
        return self._settings.is_required and not has_begun and not self._running

    @property
    def result(self) -> CheckResult:
        """What the runs have found so far."""
        return CheckResult(
            failure="" if self.fit else self._last_failure,
            is_unchecked=not (self.fit or self._last_failure),
            is_required=self._settings.is_required,
            is_starting=self._start_period_until > -inf,
            is_unproven=self._context.leader_run not in (0, self._proven_run),
            confirmed_run=self._confirmed_run,
            recoveries=self._recoveries,
            recovery=self._recovery,
            output="" if self.fit else self._failed_output,
            is_only_one=self._settings.is_only_one,
            is_failure_old=self._failures_left > 0,
            passed_after_loss=self._lost_run_at_pass,
            round_ms=max(self._settings.interval_ms, self._settings.timeout_ms) + self._settings.timeout_ms,
            passed_after_start=self._job_starts_at_pass,
            passed_at=self._passed_at if self._confirmed_run < 0 else inf,
        )

    def observe(self, context: CheckContext, now_ms: float) -> None:
        """Follow the other hooks and the time. Call this before `reported` and `tick`."""
        if context.leader_run != self._context.leader_run:
            self._streak = 0  # The check may test something else in another role.
            if context.leader_run:  # The job has started.
                self._start_period_until = now_ms + self._start_period_ms(context)
                self._failures_left = 0 if self.fit else self._settings.fall
                self._probe_at = now_ms + PROBE_AFTER_MS
            else:
                self._start_period_until = -inf
                self._failures_left = 0
                self._probe_at = inf
            self._probe_wait_ms = PROBE_AFTER_MS
            self._probing_until = max(now_ms + PROBING_MS, self._start_period_until)
        if (context.leader_run, context.role_run) != (self._context.leader_run, self._context.role_run):
            self._results = set()
        if context.role_run != self._context.role_run:
            self._aftereffect_until = now_ms + AFTEREFFECT_MS
        if now_ms >= self._start_period_until:
            self._start_period_until = -inf
        self._context = context
        self._now_ms = now_ms

    def _start_period_ms(self, context: CheckContext) -> float:
        """Return the configured start period, or else twice the time that was too short for the last run."""
        settings = self._settings
        if settings.start_period_ms or settings.is_required or settings.is_only_one:
            return settings.start_period_ms
        return min(EARNED_START_MS_MAX, 2 * context.too_short_ms)

    def tick(self, now_ms: float) -> RunOrder | None:
        """Return the order for the next run if one is due and no run is active."""
        if now_ms < self.deadline:
            return None
        settings = self._settings
        is_regular = now_ms >= self._regular_at or self._is_due_after_start
        if is_regular:
            self._due_at = now_ms + settings.interval_ms
            self._is_probe = False  # A probe that is still running now counts as the regular run.
        if now_ms >= self._probe_at:
            self._probe_wait_ms = min(2 * self._probe_wait_ms, PROBE_EVERY_MS_MAX)
            self._probe_at = now_ms + self._probe_wait_ms if now_ms < self._probing_until else inf
        if self._running:
            return None
        self._seq += 1
        self._running = True
        self._run_context = self._context
        self._output = ""
        self._is_probe = not is_regular
        if settings.is_only_leader and not self._context.leader_run:
            # Such a check does not run on a standby, and counts as passed there.
            self.reported(Ended(seq=self._seq, exit_code=0, duration_ms=0, reason=ExitReason.EXIT))
            return None
        env = base_environment(settings.base_env, inherits=settings.inherits_env) | dict(self.variables)
        env |= {
            "ZRAFT_NODE": settings.node,
            "ZRAFT_CLUSTER": settings.cluster,
            "ZRAFT_ROLE": "leader" if self._context.leader_run else "follower",
            "ZRAFT_LEADER": self._context.leader,
            "ZRAFT_LEADER_HOST": self._context.leader_host,
        }
        argv, env = with_all_variables([*settings.argv], env, settings.cwd)
        argv, env = with_hidden_line(argv, env)
        return {
            "kind": "run",
            "seq": self._seq,
            "event": CHECK,
            "argv": argv,
            "env": env,
            "cwd": settings.cwd,
            "user": settings.user,
            "timeout_ms": settings.timeout_ms,
            "grace_ms": 0,
            "deadline_ms": None,
            "script_lease": None,
            "follows": None,
            "afterwards": None,
        }

    def reported(self, report: GuardReport) -> str:
        """Handle a report of the guard; return a log line if the fitness has changed, else an empty string."""
        match report:
            case Output():
                self._output = one_line(without_colours(report.line).strip()[:OUTPUT_MAX]) or self._output
            case Exited():
                self._output = "(the check has exited, but has left processes)"
            case Ended() | Failed() if report.seq == self._seq:
                return self._ended(report.exit)
        return ""

    def _ended(self, end: ScriptExit) -> str:
        """Count the result of a run, unless it is excused or outdated; return a log line if the fitness has changed."""
        before = self.result
        self._running = False
        has_passed = end.result is Result.SUCCEEDED
        is_excused = not has_passed and (before.is_starting or self._is_probe)
        if self._run_context.leader_run != self._context.leader_run or is_excused:
            return ""
        if self._context.is_restarting or self._run_context.is_restarting:
            return ""
        if has_passed is self.fit:
            self._streak = 0
        else:
            self._streak += 1
        changes_fitness = before.is_unchecked or self._streak >= self._streak_needed(before)
        self._record_result(good=has_passed)
        has_failed_before = self._confirmed_run < 0
        if has_passed and (changes_fitness or has_failed_before):
            self._recoveries += 1
        self._confirmed_run = self._run_context.role_run if has_passed else -1
        self._start_period_until = -inf
        if has_passed:
            self._proven_run = self._context.leader_run
            self._lost_run_at_pass = self._run_context.lost_run
            self._job_starts_at_pass = self._run_context.job_starts
        else:
            self._failures_left -= 1
            self._last_failure = _failure_text(end, self._settings.timeout_ms)
            self._failed_output = self._output
        if has_passed and (self.fit or changes_fitness):
            self._probe_at = inf
        if not changes_fitness:
            return ""
        self.fit = has_passed
        self._streak = 0
        self._failures_left = 0
        if has_passed:
            return "health check passed: this node is fit to lead"
        output = f": {self._output}" if self._output else ""
        public = f"health check failed: this node is not fit to lead: {self._last_failure}"
        return Confidential(public + output, public)  # A text with a second form, which lacks the possible secrets.

    def _streak_needed(self, before: CheckResult) -> int:
        """Return how many runs in a row change the node's fitness."""
        if not self.fit:
            return 1 if before.is_starting else self._settings.rise
        # After `job start`, the job waits for this node. So a single failure must pass it on to another one.
        is_first_verdict = self._run_context.job_starts > self._job_starts_at_pass
        holds_job_back = self._settings.is_required and is_first_verdict and not self._context.leader_run
        return 1 if holds_job_back else self._settings.fall

    def _record_result(self, *, good: bool) -> None:
        """Record the result of a run, and the kind of the recovery if it is one."""
        if good and self._confirmed_run < 0:
            self._recovery = self._kind_of_recovery()
        if good:
            self._passed_at = self._now_ms
        if self._run_context.role_run == self._context.role_run:
            self._results.add(good)

    def _kind_of_recovery(self) -> Recovery:
        """Return what may explain that the check passes again, judging by its results since the last hook."""
        has_failed_since_hook = False in self._results
        has_passed_since_hook = True in self._results
        if not has_failed_since_hook:
            return Recovery.OTHER_QUESTION
        if not has_passed_since_hook and (self._context.role_run or self._context.leader_run):
            return Recovery.AFTER_SCRIPT
        return Recovery.SOON_AFTER_SCRIPT if self._passed_at < self._aftereffect_until else Recovery.BY_ITSELF


def _failure_text(end: ScriptExit, timeout_ms: int) -> str:
    if not end.has_started:
        return end.reason
    if end.reason == ExitReason.TIMEOUT:
        return f"{CHECK_TIMED_OUT} after the --check-timeout of {timeout_ms / 1_000:g} s"
    return f"signal {end.signal}" if end.exit_code is None else f"exit code {end.exit_code}"
