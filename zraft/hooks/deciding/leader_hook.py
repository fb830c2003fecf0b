"""Follows the runs of the leader hook, and tells the lifecycle what the end of one asks for. No I/O."""

from math import inf

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.last_run import LastRun, ending
from zraft.hooks.deciding.leftovers import Leftovers
from zraft.hooks.deciding.lifecycle import Lifecycle, RunEnded, State
from zraft.hooks.deciding.ordered_runs import OrderedRun
from zraft.hooks.deciding.restart_policy import OnFailure, Outcome
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.running.guard_reports import Ended, Exited, Failed, RunReport
from zraft.wire.script_exit import Result


class LeaderHook:
    """What the newest run of the leader hook has done, and which processes hooks have left."""

    passed_after_loss = 0
    """The newest run that has lost its daemon, and after whose loss the health check has passed all the same."""

    def __init__(self, settings: HookSettings, life: Lifecycle) -> None:
        self._settings = settings
        self._life = life
        self.last = LastRun(settings.programs.get("leader") or Program(("",)), settings.restart_policy)
        self.leftovers = Leftovers()

    @property
    def has_lost_processes(self) -> bool:
        """Whether the daemon of the newest run is gone, and no health check has passed since."""
        return self.last.course.seq == self.leftovers.lost_run != self.passed_after_loss

    @property
    def is_start_script(self) -> bool:
        """Whether the hook only starts a service: it is a oneshot, or has exited with 0 and left nothing."""
        if self._settings.programs["leader"].mode is Mode.ONESHOT:
            return True
        had_lasting_daemon = self.has_lost_processes and self.leftovers.has_outlived_timeout
        has_left_processes = self.leftovers.has_processes or had_lasting_daemon
        return self._life.state is State.SERVING and self.last.has_done_its_work and not has_left_processes

    def reported(self, run: OrderedRun, report: RunReport, now_ms: float, *, is_held: bool) -> str:
        """Handle a report about any hook; return its last line of output if it has ended without success.

        `is_held` says that the report is about the leader hook's current run, which the node has not given up.
        """
        output = self.last.reported(run.event, run.term, report, now_ms, is_held=is_held)
        program = self._settings.programs[run.event]
        if isinstance(report, Exited) and program.mode is Mode.SERVICE and not self.last.is_daemon:
            return output  # The keeper is ending the processes that the service has left.
        # With floating IPs, zraft-floating-ip wraps the command, and only that wrapper sees the command's processes.
        holder_report = self.last.of_holder(report) if run.event == "leader" else None
        if is_held:
            is_past_timeout = now_ms >= self.last.started_at + (program.timeout_ms or inf)
            self.leftovers.look_for_loss(report.seq, holder_report or report, is_past_timeout=is_past_timeout)
        self.leftovers.reported(run.event, program, holder_report or report)
        return output

    def ended(self, report: Ended | Failed, now_ms: float) -> bool:
        """Handle the end of the run that has the lease; return whether the job is down because it has failed."""
        lasted_ms = self.last.continued_ms + report.duration_ms
        if self._life.is_finishing:
            outcome = Outcome.RESTART
        elif report.exit.result is Result.STOPPED:
            return False
        else:
            outcome = self._outcome(report)
        has_changed_state = self._life.advance(RunEnded(now_ms, outcome, lasted_ms, ending(report.exit)))
        return has_changed_state and outcome is not Outcome.RESTART

    def _outcome(self, report: Ended | Failed) -> Outcome:
        """Return what the restart policy makes of the end of the hook."""
        program = self._settings.programs["leader"]
        policy = self._settings.restart_policy
        if program.is_service and program.mode is not Mode.SERVICE:
            # zraft-floating-ip keeps the addresses after such a command has exited, so its own exit is a failure.
            # If it ignores failures of the command, it exits only when it has lost the addresses.
            on_failure = OnFailure.STEP_DOWN if program.may_fail_behind_addresses else policy.on_failure
            policy = policy._replace(mode=Mode.SERVICE, on_failure=on_failure)
        return policy.outcome(report.exit, self.last.own_exit_after_ms(report.exit, report.duration_ms))
