"""Follows the runs of the leader hook, and tells the lifecycle what the end of one asks for. No I/O.

Runs are named by their numbers, and 0 stands for none. A run is *current* while the node has the script lease for it,
and has not begun to end it. A *daemon* is a process that the hook leaves behind on purpose; a run whose daemon is gone
is *lost*. With floating IPs, the user's command runs as a child of the *address holder*, ``zraft-floating-ip``.
"""

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.last_run import LastRun, ending
from zraft.hooks.deciding.leftovers import Leftovers
from zraft.hooks.deciding.lifecycle import Lifecycle, RunEnded, State
from zraft.hooks.deciding.ordered_runs import OrderedRun
from zraft.hooks.programs import HookSettings
from zraft.hooks.restart_policy import OnFailure, Outcome
from zraft.hooks.running.guard_reports import Ended, Exited, Failed, RunReport
from zraft.wire.script_exit import Result


class LeaderHook:
    """What the newest run of the leader hook has done, and which processes hooks have left."""

    lost_run_with_passed_check = 0
    """The number of the newest lost run after whose loss the health check has passed all the same.

    `ConditionTracker` sets it from each new result of the check.
    """

    def __init__(self, settings: HookSettings, life: Lifecycle) -> None:
        self._settings = settings
        self._life = life
        self.last = LastRun(settings.leader, settings.restart_policy)
        """The newest run. Its `course` has the run's number, and says whether the run is ready."""
        self.leftovers = Leftovers()
        """The processes that have outlived their hook, and the number of the newest lost run."""

    def use(self, settings: HookSettings) -> None:
        """Continue the same job with these settings."""
        self._settings = settings
        self.last.policy = settings.restart_policy

    @property
    def has_lost_processes(self) -> bool:
        """Whether the daemon of the newest run is gone, and no health check has passed since."""
        lost_run = self.leftovers.lost_run
        is_newest_run_lost = self.last.course.seq == lost_run
        return is_newest_run_lost and lost_run != self.lost_run_with_passed_check

    @property
    def is_start_script(self) -> bool:
        """Whether the hook only starts a service: it is a oneshot, or has exited with 0 and left zraft nothing to stop.

        A follower hook that blocks stops the daemon too.
        """
        if self._settings.programs["leader"].mode is Mode.ONESHOT:
            return True
        if "follower" in self._settings.cleanup.before_signal:
            return self.awaits("follower")
        return self._life.state is State.SERVING and self.last.has_done_its_work and not self.leftovers.has_processes

    def awaits(self, cleanup: str) -> bool:
        """Return whether the hook has exited with 0, and what it has left gets no signal before this cleanup hook."""
        has_launched = self._life.state is State.SERVING and self.last.has_done_its_work
        return has_launched and cleanup in self._settings.cleanup.before_signal

    def reported(self, run: OrderedRun, report: RunReport, now_ms: float, *, is_current: bool) -> str:
        """Handle a report about any hook; return its last line of output if it has ended without success.

        `is_current` says that the report is about the leader hook's current run, which the node has not given up.
        """
        output = self.last.reported(run.event, run.term, report, now_ms, is_current=is_current)
        program = self._settings.program(run.event)
        if isinstance(report, Exited) and program.mode is Mode.SERVICE and not self.last.is_daemon:
            return output  # The keeper is ending the processes that the service has left.
        # With floating IPs, zraft-floating-ip wraps the command, and only that wrapper sees the command's processes.
        holder_report = self.last.address_holder_report(report) if run.event == "leader" else None
        if is_current:
            self.leftovers.look_for_loss(report.seq, holder_report or report)
        self.leftovers.reported(run.event, program, holder_report or report)
        return output

    def ended(self, report: Ended | Failed, now_ms: float) -> bool:
        """Handle the end of the run that has the lease; return whether the job is down because it has failed."""
        # `continued_ms` is the duration of the earlier runs that this one has continued by automatic restarts.
        lasted_ms = self.last.continued_ms + report.duration_ms
        if self._life.is_finishing:  # In a planned stop, no exit is a failure, and the job may start again.
            outcome = Outcome.RESTART
        elif report.exit.result is Result.STOPPED:  # zraft has ended the run on purpose.
            return False
        else:
            outcome = self._outcome(report)
        has_changed_state = self._life.advance(RunEnded(now_ms, outcome, lasted_ms, ending(report.exit)))
        return has_changed_state and outcome is not Outcome.RESTART

    def _outcome(self, report: Ended | Failed) -> Outcome:
        """Return what the restart policy makes of the end of the hook."""
        program = self._settings.programs["leader"]
        policy = self._settings.restart_policy
        # Apart from the mode `service`, only an address holder makes a hook count as a service.
        is_service_by_addresses = program.is_service and program.mode is not Mode.SERVICE
        if is_service_by_addresses:
            # The address holder keeps the addresses after such a command has exited, so its own exit is a failure.
            # If it ignores failures of the command, it exits only when it has lost the addresses. Then another node
            # must take over.
            on_failure = OnFailure.STEP_DOWN if program.may_fail_behind_addresses else policy.on_failure
            policy = policy._replace(mode=Mode.SERVICE, on_failure=on_failure)
        return policy.outcome(report.exit, self.last.own_exit_after_ms(report.exit, report.duration_ms))
