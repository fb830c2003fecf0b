"""A simulated process whose leader script, check and floating IP are those of a `Service`."""

from math import inf
from typing import Any

from msgspec.structs import replace

from zraft.floatingip.commandline import Call
from zraft.floatingip.reports import Report, sentence
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.deciding.restart_policy import OnFailure
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.programs import HookSettings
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
DAEMON_LASTS_MS = 1.3 * ONESHOT_TIMEOUT_MS
"""Past the timeout of its hook, also by a slow clock."""
_NEVER_IGNORED = (75, 126, 127)
_TIMED_OUT = 124


class JobGuard(SimulatedGuard):
    """Runs the deployed version of the job as the leader script; behind an address, as ``zraft-floating-ip`` does."""

    service: Service
    holds_address: bool
    """Both are set by the process."""
    run: Run | None = None
    """The run whose service may answer here."""
    link_failure = ""
    """Why this host cannot hold a floating IP; empty if it can."""

    def _play(self, order: RunOrder) -> None:
        self._stop_service()
        if order["event"] != "leader":
            super()._play(order)
            return
        setup = self.service.setup
        version = self.service.versions[self._node]
        is_reachable = not setup.has_address or (self.holds_address and version.gets_address)
        continues = order["env"]["ZRAFT_REASON"] == "restart" and self.run is not None and self.run.has_succeeded
        run = self.run = Run(version, self._context.now, is_reachable, continues=continues)
        self.service.runs.append(run)
        if version.crash_ms < inf and version.exit_code == 0 and setup.mode == "service":
            self._after(version.crash_ms, lambda: self._exit_with_0(order, run))
        elif version.crash_ms < inf:
            self._after(version.crash_ms, lambda: self._crash(order, run, version.exit_code))
        elif setup.mode == "oneshot":
            self._after(min(version.start_ms, ONESHOT_TIMEOUT_MS), lambda: self._finish(order, run))

    def _runs(self, order: RunOrder) -> bool:
        return self._queue.active is order and not self._ending

    def _crash(self, order: RunOrder, run: Run, code: int) -> None:
        if not self._runs(order):
            return
        self._stop_service()
        setup = self.service.setup
        run.has_crashed = code != _NEVER_IGNORED[0]
        is_ignored = setup.mode != "service" and setup.on_failure == "ignore" and code not in _NEVER_IGNORED
        if self.holds_address and is_ignored:
            self._say(order, {"kind": "exited", "exit_code": code})
        else:
            self._ended(order, "exit", code)

    def _exit_with_0(self, order: RunOrder, run: Run) -> None:
        """Let a service exit with 0. Like the keeper, end its helper, unless the order makes that a daemon."""
        if not self._runs(order):
            return
        self._stop_service()
        has_helper = run.version.leaves_helper
        lasted_ms = self._lasted_ms
        is_daemon = has_helper and lasted_ms < order.get("daemon_within_ms", inf)
        run.has_succeeded = run.version.recycles(self.service.setup)
        run.has_crashed = not (run.has_succeeded or is_daemon)
        if self.holds_address:
            self._say(order, {"kind": "succeeded", "duration_ms": lasted_ms, "has_processes": has_helper})
            if is_daemon:
                self._say(order, {"kind": "left", "pids": [2]})
        elif has_helper:
            self._report({"kind": "exited", "seq": order["seq"], "exit_code": 0, "duration_ms": lasted_ms, "left": [2]})
        if not is_daemon:
            self._after(HELPER_ENDS_MS * has_helper, lambda: self._ended(order, "exit", 0))

    def _finish(self, order: RunOrder, run: Run) -> None:
        """Let a oneshot exit, or reach its time limit."""
        if run.version.start_ms == inf or not self._runs(order):
            self._crash(order, run, _TIMED_OUT)
            return
        run.has_succeeded = True
        if self.holds_address:
            self._say(order, {"kind": "exited", "exit_code": 0})
            if run.version.forks:
                self._say(order, {"kind": "left", "pids": [2]})
        elif run.version.forks:
            self._report(
                {"kind": "exited", "seq": order["seq"], "exit_code": 0, "duration_ms": self._lasted_ms, "left": [2]}
            )
        else:
            self._ended(order, "exit", 0)
        if run.version.forks:
            self._after(DAEMON_LASTS_MS - run.version.start_ms, lambda: self._lose_daemon(order))

    def _lose_daemon(self, order: RunOrder) -> None:
        if not self._runs(order):
            return
        self._stop_service()
        if self.holds_address:
            self._say(order, {"kind": "gone", "were_killed": False})
        else:
            self._ended(order, "exit", 0)

    def _say(self, order: RunOrder, report: Report) -> None:
        line = sentence(report)
        self._report({"kind": "output", "seq": order["seq"], "stream": "stdout", "line": line, "holder": report})

    def _stop_service(self) -> None:
        """End the service. The follower script comes right after each leader script, and does so too."""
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
        return result._replace(job_failure="there is no file /job") if self.guard.lacks_program else result

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process, with the floating IP."""
        addresses = [FloatingIpView(ADDRESS, self.guard.has_address, False)] * self.holds_address
        return super().health() | {"floating_ips": addresses, "has_service": self.holds_address}


class JobProcess(Process):
    """The process of a node that may have the job."""

    guard: JobGuard
    guard_type = JobGuard

    def __init__(self, node: SimulatedNode, storage: Storage, service: Service) -> None:
        self._limits = service.limits.get(node.id)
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
        run = self.guard.run
        now = self.context.now
        if self.id in self._setup.without_script or (role != "leader" and self._setup.check != "only_one"):
            return False
        if run is not None and not run.answers(now):
            run.doubted_at = min(run.doubted_at, now)
        return run is None or not run.answers(now)

    def _create_host(self) -> SimulatedHost:
        self.guard.service, self.guard.holds_address = self._service, self._holds_address
        return JobHost(
            self.id, self.context, self._addressee, self.disk_thread, self._check, self.guard, self._holds_address
        )
