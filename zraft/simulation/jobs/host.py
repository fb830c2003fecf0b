"""A simulated process whose job, health check and floating IP behave as the model `Service` says.

With a floating IP, the job runs under the *address holder*, ``zraft-floating-ip``, which reports on the job through its
output. A *helper* is a process that the job leaves behind when it exits.

A *oneshot* is a leader hook that starts the service and exits. A process that it leaves behind to serve clients is its
*daemon*. An *order* tells the guard to run a hook. The process id 2 in reports stands for any helper or daemon.
"""

from math import inf
from typing import Any

from msgspec.structs import replace

from zraft.floating_ip.command_line import Call
from zraft.floating_ip.reports import Report, sentence
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.programs import HookSettings
from zraft.hooks.restart_policy import OnFailure
from zraft.simulation.guard import SimulatedGuard
from zraft.simulation.health_check import SimulatedCheck
from zraft.simulation.host import SimulatedHost
from zraft.simulation.jobs.model import ONESHOT_TIMEOUT_MS, Run, Service
from zraft.simulation.node import Process, SimulatedNode
from zraft.simulation.plan import check_settings
from zraft.storage.wal import Storage
from zraft.wire.requests import FloatingIpView

ADDRESS = "10.0.0.100"
HELPER_ENDS_MS = 20.0
"""How long it takes to end a helper."""
DAEMON_LASTS_MS = 1.3 * ONESHOT_TIMEOUT_MS
"""How long the daemon of a oneshot lives."""
_RETRY = 75
"""The exit code that asks for a retry, and is not a crash."""
_NEVER_IGNORED = (_RETRY, 126, 127)
"""The exit codes that count even with ``on_failure: ignore``."""
_TIMED_OUT = 124
"""The exit code of a oneshot that has reached its time limit."""


class JobGuard(SimulatedGuard):
    """Runs the deployed version of the job as the leader hook, and imitates the address holder if there is one.

    `_play` schedules the end of each run: `_crash`, `_exit_with_0` for a service, or `_finish` for a oneshot. A healthy
    service has none. Each of them updates the model's `Run`, and sends the reports that the real guard or address
    holder would send.
    """

    service: Service
    """The model of the job. `JobProcess` sets it."""
    holds_address: bool
    """Whether this host runs the job under the address holder. `JobProcess` sets it."""
    run: Run | None = None
    """The run whose service may answer here."""
    link_failure = ""
    """Why this host cannot hold a floating IP; empty if it can."""

    def _play(self, order: RunOrder) -> None:
        """Schedule what a hook does after its start. The leader hook behaves as the deployed `Version` says."""
        self._end_model_run()
        if order["event"] != "leader":
            super()._play(order)
            return
        setup = self.service.setup
        version = self.service.versions[self._node]
        is_reachable = not setup.has_address or (self.holds_address and version.gets_address)
        continues = order["env"]["ZRAFT_REASON"] == "restart" and self.run is not None and self.run.has_succeeded
        run = self.run = Run(version, self._context.now, is_reachable, continues=continues)
        self.service.runs.append(run)
        assert self._real_run is not None, "the leader hook has started"
        self._real_run.unready_ms = version.start_ms
        if version.crash_ms < inf and version.exit_code == 0 and setup.mode == "service":
            self._after(version.crash_ms, lambda: self._exit_with_0(order, run))
        elif version.crash_ms < inf:
            self._after(version.crash_ms, lambda: self._crash(order, run, version.exit_code))
        elif setup.mode == "oneshot":
            self._after(min(version.start_ms, ONESHOT_TIMEOUT_MS), lambda: self._finish(order, run))

    def _runs(self, order: RunOrder) -> bool:
        """Return whether the hook of this order runs, and is not being ended."""
        return self._queue.active is order and not self._ending

    def _crash(self, order: RunOrder, run: Run, code: int) -> None:
        """Let the job fail with an exit code. The address holder keeps running if the failure is ignored."""
        if not self._runs(order):
            return
        self._stop_service()
        setup = self.service.setup
        run.has_crashed = code != _RETRY
        is_ignored = setup.mode != "service" and setup.on_failure == "ignore" and code not in _NEVER_IGNORED
        if self.holds_address and is_ignored:
            self._report_from_holder(order, {"kind": "exited", "exit_code": code})
        else:
            self._ended(order, "exit", code)

    def _exit_with_0(self, order: RunOrder, run: Run) -> None:
        """Let a service exit with 0. End its helper as the keeper would, unless the helper counts as a daemon."""
        if not self._runs(order):
            return
        self._end_model_run()
        has_helper = run.version.leaves_helper
        lasted_ms = self._lasted_ms
        is_daemon = has_helper and lasted_ms < order.get("daemon_within_ms", inf)
        run.has_succeeded = run.version.recycles(self.service.setup)
        run.has_crashed = not (run.has_succeeded or is_daemon)
        if self.holds_address:
            self._report_from_holder(
                order, {"kind": "succeeded", "duration_ms": lasted_ms, "has_processes": has_helper}
            )
            if is_daemon:
                self._report_from_holder(order, {"kind": "left", "pids": [2]})
        elif has_helper:
            self._report({"kind": "exited", "seq": order["seq"], "exit_code": 0, "duration_ms": lasted_ms, "left": [2]})
        if not is_daemon:  # Otherwise only a check can tell that the service is gone, as if it hung.
            self._end_real_run()
            self._after(HELPER_ENDS_MS if has_helper else 0.0, lambda: self._ended(order, "exit", 0))

    def _finish(self, order: RunOrder, run: Run) -> None:
        """Let a oneshot exit, or reach its time limit."""
        if run.version.start_ms == inf or not self._runs(order):
            self._crash(order, run, _TIMED_OUT)
            return
        run.has_succeeded = True
        if self.holds_address:
            self._report_from_holder(order, {"kind": "exited", "exit_code": 0})
            if run.version.forks:
                self._report_from_holder(order, {"kind": "left", "pids": [2]})
        elif run.version.forks:
            self._leave_daemon(order)
        else:
            self._ended(order, "exit", 0)
        if run.version.forks:
            self._after(DAEMON_LASTS_MS - run.version.start_ms, lambda: self._lose_daemon(order))

    def _lose_daemon(self, order: RunOrder) -> None:
        """Let the daemon that a oneshot has left behind exit."""
        if not self._runs(order):
            return
        self._stop_service()
        if self.holds_address:
            self._report_from_holder(order, {"kind": "daemon_ended", "daemon_exit": 0})
            self._report_from_holder(order, {"kind": "gone", "were_killed": False})
        else:
            self._ended(order, "exit", 0, daemon_exit=0)

    def _report_from_holder(self, order: RunOrder, report: Report) -> None:
        """Send the node a report of the address holder, as a line of the job's output."""
        line = sentence(report)
        self._report({"kind": "output", "seq": order["seq"], "stream": "stdout", "line": line, "holder": report})

    def _stop_service(self) -> None:
        """Record that the service has ended by itself."""
        self._end_model_run()
        self._end_real_run()

    def _end_model_run(self) -> None:
        """End the model's run. A follower hook runs right after each leader hook, and also ends it."""
        if self.run is not None:
            self.run.ended_at = min(self.run.ended_at, self._context.now)

    @property
    def lacks_program(self) -> bool:
        """Whether this host has the job in its configuration, and lacks its program."""
        service = self.service
        return service.versions[self._node].is_missing and self._node not in service.setup.without_script

    @property
    def has_address(self) -> bool:
        """Whether the floating IP is on this host."""
        active = self._queue.active
        return active is not None and active["event"] == "leader" and self.run is not None and self.run.is_reachable


class JobHost(SimulatedHost, frozen=True):
    """A host that may hold the floating IP."""

    guard: JobGuard
    holds_address: bool

    def check_result(self) -> CheckResult:
        """Return what the checks have found, and whether the address is missing."""
        result = super().check_result()._replace(lacks_address=self.holds_address and not self.guard.has_address)
        result = result._replace(link_failure=self.guard.link_failure)
        if self.guard.lacks_program:
            return result._replace(job_failure="there is no file /job")
        return result

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process, with the floating IP."""
        addresses = [FloatingIpView(ADDRESS, self.guard.has_address, False)] if self.holds_address else []
        return super().health() | {"floating_ips": addresses, "has_service": self.holds_address}


class JobProcess(Process):
    """The process of a node that may have the job."""

    guard: JobGuard
    guard_type = JobGuard

    def __init__(self, node: SimulatedNode, storage: Storage, service: Service) -> None:
        self._limits = service.limits.get(node.id)
        """This host's ``grace_ms`` and ``yield_after_ms``; None for those of the plan."""
        self._setup = setup = service.setup
        self._holds_address = setup.has_address and node.id not in (*setup.without_address, *setup.without_script)
        self._service = service
        super().__init__(node, storage)

    def _hook_settings(self) -> HookSettings:
        settings = super()._hook_settings()
        programs = dict(settings.programs)
        call = Call((f"{ADDRESS}/24",), ("/job",), program=("/floating-ip",))
        leader = replace(
            programs.pop("leader"),
            on_failure=OnFailure(self._setup.on_failure),
            restarts_on_success=self._setup.on_success == "restart",
            timeout_ms=ONESHOT_TIMEOUT_MS if self._setup.mode == "oneshot" else None,
        )
        if self.id not in self._setup.without_script:
            programs["leader"] = replace(leader, addresses=call if self._holds_address else None)
        if not self._setup.has_follower_script:
            del programs["follower"]
        grace_ms, yield_after_ms = self._limits or (settings.grace_ms, settings.yield_after_ms)
        settings = replace(settings, grace_ms=grace_ms, yield_after_ms=yield_after_ms)
        return replace(settings, programs=programs, start_period_ms=self._setup.start_period_ms)

    def _create_check(self) -> SimulatedCheck:
        settings = replace(check_settings(self.id, self.context.plan), is_only_one=self._setup.check == "only_one")
        random = self.context.random.of(f"check/{self.address}")
        return SimulatedCheck(settings, random, self._check_fails, self.scripts.check_passed)

    def _check_fails(self, role: str) -> bool:
        """Return whether a health check fails now, which it does if it asks a service that does not answer."""
        run = self.guard.run
        now = self.context.now
        # Only the check ``only_one`` asks the service on a standby, and a host without the job has none to ask.
        if self.id in self._setup.without_script or (role != "leader" and self._setup.check != "only_one"):
            return False
        if run is not None and not run.answers(now):
            run.doubted_at = min(run.doubted_at, now)
        return run is None or not run.answers(now)

    def _create_host(self) -> SimulatedHost:
        self.guard.service = self._service
        self.guard.holds_address = self._holds_address
        return JobHost(
            self.id, self.context, self._addressee, self.disk_thread, self._check, self.guard, self._holds_address
        )
