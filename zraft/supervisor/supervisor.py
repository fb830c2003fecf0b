"""The supervisor: one event loop that starts, polls, restarts and stops the nodes of a host.

Each turn of the loop handles what has arrived: output and exits of the nodes, their status replies, signals and
commands. Other threads write to the terminal and the process log, and ask members that the configuration lacks.
"""

import math
import signal
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from random import Random
from threading import Thread

import zmq
from msgspec.structs import replace

from zraft.admin.observe.findings import Verdict
from zraft.admin.observe.verdict import ProcessState, judge
from zraft.client.transport.status import Elected
from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, ZraftError
from zraft.files import refuse_deleted
from zraft.hooks.running.foreign_processes import describe_process
from zraft.job.bundled import stop_grace_ms
from zraft.job.state.job_state import Cause, job_state
from zraft.raft.types import NodeId
from zraft.signals import SAME_SIGNAL_MS, Wakeup
from zraft.supervisor import passed_config, status, unlisted_members
from zraft.supervisor.commands import Task, steps
from zraft.supervisor.control import BAR_JOB, QUESTIONS, ControlServer, ReceivedRequest
from zraft.supervisor.finishing_job import POLL_MS, FinishingLines, JobFirst
from zraft.supervisor.gateways import Announcement, Gateways, gateway_command
from zraft.supervisor.node_state import Backoff, ManagedNode, State
from zraft.supervisor.output import OWN_NAME, Printer
from zraft.supervisor.process import (
    NodeProcess,
    Stream,
    changed_children,
    leave_deleted_directory,
    node_command,
    with_own_code,
)
from zraft.supervisor.reload import Reload, load_supervised
from zraft.supervisor.status import StatusPoller, ready_text
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.wire.link import Connector
from zraft.wire.requests import Status
from zraft.wire.sides import leading
from zraft.wire.split_brain import about_foundings

FAST_MS = 25
"""The time between two status requests to a node, until it answers and the cluster is ready."""
SLOW_MS = 2_000
"""The longest time between two status requests to a node afterwards."""
FAST_FOR_MS = 15_000
"""How long after its start a node is polled at the fast rate, at most."""
LATE_MS = 1_000
"""A turn that is late by this much shows that the supervisor itself was suspended."""
STOP_MARGIN_MS = 10_000
"""How much longer than its hooks a clean stop of a node may take."""
UNREADY_MS = 15_000
"""When a cluster that is not ready yet logs the reason."""
_REQUESTS_PER_TURN = 32
_REJECTED_EVERY_MS = 10_000
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Supervisor:
    """Keeps the nodes of one configuration running until it is told to stop them.

    `command` returns the command line of a node. ``cluster ready`` shows the time since `process_start_ms`. `record` is
    told what happened to a node's process, and why. Once the cluster has been ready, each turn calls `report` with the
    cluster's health, the time, and what is wrong with the job. Without `report`, the health is not computed.

    It goes through three phases:

    1. The start: nodes are polled fast. Once all have answered (`_have_answered`), the gateways start. Once there is a
       leader, the cluster is `_ready`.
    2. Normal work: each `ManagedNode` decides about its own restarts, and commands run as `_tasks`.
    3. The shutdown: `_shutdown` is set, and stops the nodes in order. The loop ends when it is complete.
    """

    def __init__(
        self,
        config: Config,
        printer: Printer,
        *,
        environment: Mapping[str, str],
        command: Callable[[Config, NodeId], list[str]] = node_command,
        process_start_ms: float | None = None,
        random: Random | None = None,
        record: Callable[..., None] = lambda node, what, why, is_planned=False: None,
        report: Callable[[Verdict, float, Cause | None], None] | None = None,
    ) -> None:
        self.config = self._first_config = config
        self._printer = printer
        self._record = record
        self._report = report
        self.environment: Mapping[str, str] = with_own_code(environment) | {"PYTHONUNBUFFERED": "1"}
        self._command = command
        self._now_ms = boot_ms()
        """Time of the current turn."""
        self._process_start_ms = self._now_ms if process_start_ms is None else process_start_ms
        # What the loop waits for.
        self._poller = zmq.Poller()
        self._connector = Connector("supervisor", config.cluster_id, keyring_of(config))
        self._status_poller = StatusPoller(self._connector, self._poller, config, environment)
        self._streams: dict[int, Stream] = {}
        """Open output pipes by descriptor, also those of processes that have exited."""
        self._tasks: list[Task] = []
        """Commands in progress."""
        # The shutdown.
        self._shutdown: Shutdown | None = None
        """Set once all nodes are being stopped."""
        self._has_children = True
        """Whether any child is left, including the orphans that this process adopts as a subreaper."""
        self._exit_code = 0
        self._has_two_foundings = False
        self.failure = ""
        """Why a node could not load its state machines, if that has ended the start of the cluster."""
        # The start.
        self._ready = False
        """Whether the cluster has been ready at least once."""
        self._unready_at_ms = self._now_ms + UNREADY_MS
        """When to log why the cluster is not ready."""
        self._signalled_ms = -math.inf
        """Time of the last stop signal."""
        self._rejected = (0, -math.inf)
        """How many invalid control messages were logged, and when."""
        self._random = random or Random()  # noqa: S311 - jitter
        self.nodes: dict[NodeId, ManagedNode] = {}
        # The gateways.
        self._gateways = Gateways(self._spawn_gateway, self._log, self._random)
        self._listeners: set[int] = set()
        """The listening sockets of waiting gateways that are registered with the poller."""
        self._announcement: Announcement | None = None
        """Prints where the gateways listen; None until the cluster is ready."""
        self._have_answered = False
        """Whether all nodes have answered at least once."""
        self._finishing_lines = FinishingLines(self._log)
        self.set_config(config)

    def run(self) -> int:
        """Start all nodes and keep them running; return the exit code once all processes have ended."""
        family.become_subreaper()
        with Wakeup((*_STOP_SIGNALS, signal.SIGCHLD)) as wakeup:
            self._poller.register(wakeup.fd, zmq.POLLIN)
            try:
                self._control = ControlServer(self._connector, self.config.supervisor.control, self.config)
                for socket in self._control.sockets:
                    self._poller.register(socket, zmq.POLLIN)
                for node in self.nodes.values():
                    node.start(self._now_ms)
                while self._shutdown is None or not self._shutdown.complete or self._tasks:
                    self._turn(wakeup)
                self._control.close()
            finally:
                self._connector.close()
        return ZraftError.exit_code if self._has_two_foundings or self.survivors else self._exit_code

    # -- for commands: implements `commands.SupervisedCluster` ---------------------------------------------------------

    @property
    def stopping(self) -> bool:
        """Whether all nodes are being stopped."""
        return self._shutdown is not None

    @property
    def stop_ms(self) -> float:
        """How long a clean stop of a node may take without its stop grace, by the settings of its start."""
        return max(node.stop_ms for node in self.nodes.values())

    def now_ms(self) -> float:
        """Return the time of the current turn."""
        return self._now_ms

    def poll_now(self) -> None:
        """Ask all nodes for their status without waiting for the next interval."""
        self._status_poller.poll_now(self._now_ms)

    def statuses_since(self, since_ms: float) -> dict[NodeId, Status]:
        """Return the status of each running node that has answered a request sent at `since_ms` or later."""
        statuses = self._statuses()
        return {name: one for name, one in statuses.items() if self._status_poller.answered_since(name, since_ms)}

    def elected(self) -> Elected | None:
        """Return the leader, once the cluster is ready."""
        if self.config.spans_hosts:
            return status.followed_leader(self.nodes, self._statuses())
        return status.ready_leader(self.nodes, self._statuses())

    def have_answered(self) -> bool:
        """Return whether all nodes have started and answered once, or the cluster has been ready."""
        return self._have_answered or self._ready

    def gateway_lines(self) -> tuple[list[str], bool]:
        """Return where the gateways listen, and whether the first one serves or all have failed."""
        return self._gateways.lines(), self._gateways.is_settled

    def diagnosis(self) -> str:
        """Return why the cluster is not ready."""
        statuses = self._statuses()
        # A node stays out if a recovery has superseded its data. The field is the text that says so.
        if why_out := next((each.stays_out for each in statuses.values() if each.stays_out), ""):
            return why_out
        if self.config.spans_hosts and statuses:
            return status.own_diagnosis(next(iter(statuses.values())))
        return status.diagnosis(self.nodes, statuses)

    def set_config(self, config: Config) -> None:
        """Replace the configuration: add its new nodes, and drop removed ones, which must not be running."""
        self.config = self._status_poller.config = config
        names = [node.id for node in config.nodes]
        for name in self.nodes.keys() - {*names}:
            assert self.nodes[name].process is None, f"{name} is running"
            del self.nodes[name]
        for name in names:
            self.nodes.setdefault(name, self._new_node(name))
        self._gateways.set_nodes(config.nodes)

    def reload(self) -> tuple[dict[str, str], list[str]]:
        """Read the file again, before a restart; return the changes by key, and notes. Raises like `Reload`."""
        found = Reload(self.config, self.environment)
        notes = found.check(self._first_config)
        self._apply(found)
        return found.changes, notes

    def reload_job(self) -> None:
        """Read the section ``hooks`` again, which the nodes are about to take; raise `ConfigError` if it is invalid."""
        hooks = load_supervised(Path(self.config.path), self.environment).hooks
        self.set_config(replace(self.config, hooks=hooks))
        for node in self.nodes.values():  # A node may be stopped while it still has the old job.
            node.stop_ms = max(node.stop_ms, hooks.short_stopping_ms + STOP_MARGIN_MS)

    def _apply(self, found: Reload) -> None:
        for key, change in found.changes.items():
            self._log(f"changed {key if key.endswith('.run') else change}")  # Arguments may hold secrets.
        self._gateways.note_changes(found.changes)
        self.set_config(found.config)

    def shut_down(self) -> None:
        """Start to stop all nodes."""
        if self._shutdown is None:
            leader = None if self.config.spans_hosts else leading(self._statuses())  # Another host can take over.
            self._shutdown = Shutdown(
                self.nodes,
                leader.node if leader else None,
                scripts_ms=self.stop_ms - STOP_MARGIN_MS,
                log=self._log,
                now_ms=self._now_ms,
                job_first=self._job_first(),
                stop_gateways=self._gateways.stop,
            )

    def _job_first(self) -> JobFirst | None:
        """Return the first step of a shutdown if a node has a stop grace; else None."""
        if not any(node.stop_grace_ms for node in self.nodes.values()):
            return None
        self.poll_now()
        return JobFirst(
            self.nodes,
            self._status_poller.answered_since,
            is_whole_cluster=not self.config.spans_hosts,
            now_ms=self._now_ms,
        )

    @property
    def _waits_for_job(self) -> bool:
        return self._shutdown is not None and self._shutdown.waits_for_job

    def is_down(self) -> bool:
        """Return whether no process of the cluster is left."""
        return self._shutdown is not None and self._shutdown.complete

    @property
    def survivors(self) -> list[str]:
        """The processes of hooks that SIGKILL has not ended, once the cluster is down."""
        return [] if self._shutdown is None else self._shutdown.survivors

    def describe(self) -> dict[str, object]:
        """Return the keys of `zraft cluster status --json`, and for each node also its `reason`."""
        return status.describe(self.config.cluster.name, self.nodes, self._statuses(), self._gateways)

    # -- one turn of the loop ------------------------------------------------------------------------------------------

    def _turn(self, wakeup: Wakeup) -> None:
        """Wait for events, and handle them. `_reap` notices that a node has exited, and `_tick` starts it again."""
        self._poll_listeners()
        timeout_ms = self._timeout_ms()
        events = dict(self._poller.poll(math.ceil(timeout_ms)))
        before_ms = self._now_ms
        self._now_ms = boot_ms()
        if self._now_ms - before_ms > timeout_ms + LATE_MS:  # The supervisor did not run, so no node was silent.
            for node in self.nodes.values():
                node.health.reset_timeout(self._now_ms)
        self._read_output(events)
        self._reap()
        self._read_statuses()
        self._report_answers()
        for number in wakeup.read():
            if number in _STOP_SIGNALS:
                self._handle_stop_signal(number)
        self._receive_requests()
        self._tick()
        self._report_readiness()
        self._report_foundings()
        self._advance_tasks()

    def _poll_listeners(self) -> None:
        """Let a client wake the loop when it connects to a gateway that is not started yet."""
        wanted = self._gateways.listeners
        for fd in self._listeners - wanted - self._streams.keys():  # A new pipe may have got its number.
            self._poller.unregister(fd)
        for fd in wanted - self._listeners:
            self._poller.register(fd, zmq.POLLIN)
        self._listeners = wanted

    def _timeout_ms(self) -> float:
        """Return how long the loop may sleep: until the earliest deadline of any of its parts."""
        due = [self._now_ms + SLOW_MS, self._status_poller.deadline_ms(node.id for node in self._polled_nodes())]
        due += [node.deadline_ms for node in self.nodes.values() if node.deadline_ms is not None]
        due += [task.deadline_ms for task in self._tasks]
        if self._shutdown is not None:
            due.append(self._shutdown.deadline_ms)
        if self.have_answered():
            due.append(self._gateways.deadline_ms)
        if self._announcement is not None and self._shutdown is None:
            due.append(self._announcement.deadline_ms)
        return max(0.0, min(due) - self._now_ms)

    def _read_output(self, events: Mapping[object, int]) -> None:
        for fd in [fd for fd in events if fd in self._streams]:
            self._read_stream(self._streams[fd])

    def _read_stream(self, stream: Stream) -> None:
        if not stream.read():
            self._poller.unregister(stream.fd)
            del self._streams[stream.fd]

    def _reap(self) -> None:
        """Collect the children that have exited, and note whether any child is left."""
        self._has_children = False
        for pid, status_word in changed_children():
            if pid is None:
                self._has_children = True
            else:
                self._handle_change(pid, status_word)

    def _handle_change(self, pid: int, status_word: int) -> None:
        """Handle the wait status of a child that has exited, or was suspended or continued."""
        node = next((n for n in self.nodes.values() if n.process and n.process.pid == pid), None)
        process = self._gateways.process_of(pid) if node is None else node.process
        if process is None:
            return  # A guard or a child of a hook, adopted from a node that has exited.
        assert isinstance(process, NodeProcess), f"{pid} is no process of this supervisor"
        process.changed(status_word)
        if process.returncode is None:
            return
        self._collect(process)
        if node is None:
            self._gateways.handle_exit(process, self._now_ms)
        else:
            self._status_poller.disconnect(node.id)
            node.handle_exit(self._now_ms)

    def _collect(self, process: NodeProcess) -> None:
        """Read the rest of the output of a process that has ended."""
        for stream in process.streams:
            if self._streams.get(stream.fd) is stream:
                self._read_stream(stream)
                stream.flush()

    def _read_statuses(self) -> None:
        for node_id, answer in self._status_poller.read():
            node = self.nodes[node_id]
            if node.process is not None and node.process.pid == answer.pid:
                if node.exit_code is not None and not node.answered:
                    self._printer.event(f"{node_id} is back")
                node.health.record(answer, self._now_ms)
                if node.is_in_long_stop:
                    self._finishing_lines.look(node_id, node.finishing, self._now_ms)

    def _handle_stop_signal(self, number: int) -> None:
        """Begin the shutdown at the first signal, and kill all nodes at a later one."""
        previous_signal_ms = self._signalled_ms
        self._signalled_ms = self._now_ms
        if self._shutdown is None:
            self._exit_code = 130 if number == signal.SIGINT else 0
            self._log(f"{signal.Signals(number).name}: stopping all nodes; a second signal kills them")
            self._printer.signalled()
            self.shut_down()
        # A signal kills only if it follows an earlier one, and is not just a copy that a wrapper has forwarded.
        elif previous_signal_ms > -math.inf and self._now_ms - previous_signal_ms > SAME_SIGNAL_MS:
            self._log("killing all nodes")
            self._shutdown.kill(self._now_ms)

    def _receive_requests(self) -> None:
        for _ in range(_REQUESTS_PER_TURN):
            received = self._control.receive()
            if received is None:
                break
            self._start_task(received)
        logged_count, logged_at_ms = self._rejected
        if self._control.rejected > logged_count and self._now_ms - logged_at_ms >= _REJECTED_EVERY_MS:
            self._log(f"dropped {self._control.rejected - logged_count} invalid messages on the control socket")
            self._rejected = (self._control.rejected, self._now_ms)

    def _start_task(self, received: ReceivedRequest) -> None:
        request = received.request
        if request.verb not in (*QUESTIONS, BAR_JOB):
            self._printer.event(f"command: {request.verb} {request.node or ''}".rstrip())
        leave_deleted_directory(self.config)
        try:
            self._tasks.append(Task(received, steps(self, request)))
        except ZraftError as error:
            self._control.reply(received, exit_code=error.exit_code, message=str(error))

    def _tick(self) -> None:
        """Do what is due for the nodes, the shutdown and the gateways, and send the status requests."""
        for node in self.nodes.values():
            if self._shutdown is None or node.process is not None:
                node.tick(self._now_ms)
        if self._shutdown is not None:
            self._shutdown.tick(self._now_ms, has_children=self._has_children)
            if self._waits_for_job and self.have_answered():
                self._gateways.tick(self._now_ms)
        elif self.have_answered():
            self._gateways.tick(self._now_ms)
            self._announce_gateways()
        for node in self._polled_nodes():
            self._status_poller.ask(node.id, self._now_ms, self._interval_ms(node))

    def _announce_gateways(self) -> None:
        if self._announcement is not None:
            for line in self._announcement.lines(self._gateways, self._now_ms):
                self._printer.plain(line)

    def _report_answers(self) -> None:
        """Note when all nodes have answered. Gateways start only then, so as not to slow the start of the nodes."""
        if not self.have_answered() and all(node.answered for node in self.nodes.values()):
            self._have_answered = True
            self._printer.progress(status.electing_line(self.config))
            if unlisted_members.find(self.config, self._statuses()):
                Thread(target=self._report_unlisted, name="unlisted members", daemon=True).start()

    def _report_unlisted(self) -> None:
        """Name the unreachable members that the file lacks. This waits for their answers, so it runs in a thread."""
        for note in unlisted_members.start_notes(self.config):
            self._printer.plain(f"note: {note}")

    def _report_readiness(self) -> None:
        """Print once that the cluster is ready, or log why it is not.

        Shuts down when all nodes have failed, or a state machine cannot be loaded.
        """
        if self._ready and self._report is not None and self._shutdown is None:
            self._report(self._verdict(), self._now_ms, job_state(self._statuses()).cause)
        if self._ready or self._shutdown is not None:
            return
        found = self.elected()
        if unfit := [node for node in self.nodes.values() if node.lacks_machine]:
            self._exit_code = ConfigError.exit_code
            self.failure = f"{unfit[0].id}: {unfit[0].reason}"
            self._log(f"{unfit[0].id} cannot load its state machines; stopping")
            self.shut_down()
        elif found is not None:
            self._ready = True
            seconds = (self._now_ms - self._process_start_ms) / 1_000
            self._printer.ready(ready_text(self.config, found, seconds))
            self._announcement = Announcement(self._now_ms)
            self._announce_gateways()
        elif all(node.state is State.FAILED for node in self.nodes.values()):
            self._exit_code = next(iter(self.nodes.values())).exit_code or 1
            self._log("all nodes have failed; stopping")
            self.shut_down()
        elif self._now_ms >= self._unready_at_ms:
            self._unready_at_ms = math.inf
            self._log(f"cluster still starting: {self.diagnosis()}")

    def _report_foundings(self) -> None:
        """Say when a node begins to hear another founding. If that lasts until the shutdown, the exit code is 1."""
        if self._shutdown is None:
            found = next((each for each in self._statuses().values() if each.other_founding), None)
            if found is not None and not self._has_two_foundings:
                self._printer.plain(f"{about_foundings(found.node, found.other_founding)}. Run: zraft status")
            self._has_two_foundings = found is not None

    def _verdict(self) -> Verdict:
        statuses = self._statuses()
        processes = {node.id: ProcessState(node.state.value, node.reason, node.change) for node in self.nodes.values()}
        return judge({name: statuses.get(name) for name in self.nodes}, processes)

    def _advance_tasks(self) -> None:
        for task in self._tasks:
            task.advance(self._now_ms)
            if task.answer is not None:
                self._control.reply(task.received, message=task.answer.message, result=task.answer.result)
            elif task.error is not None:
                self._control.reply(task.received, exit_code=task.error.exit_code, message=str(task.error))
        self._tasks = [task for task in self._tasks if not task.ended]

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def _new_node(self, node_id: NodeId) -> ManagedNode:
        limits = self.config.supervisor
        return ManagedNode(
            node_id,
            self._spawn,
            Backoff(limits.backoff_lower_ms, limits.backoff_upper_ms, self._random),
            hung_after_ms=limits.hung_after_ms,
            stop_ms=self.config.hooks.short_stopping_ms + STOP_MARGIN_MS,
            log=self._printer.event,
            record=partial(self._record, node_id),
            stop_grace_ms=stop_grace_ms(self.config.hooks),
        )

    def _spawn(self, node_id: NodeId) -> NodeProcess:
        """Start ``zraft node run`` for a node, and follow its output and its status."""
        refuse_deleted(self.config.data_directory(node_id))
        leave_deleted_directory(self.config)
        if self.nodes[node_id].exit_code is not None:
            self._reload_for_restart(self.nodes[node_id])
        process = self._start_process(self._command(self.config, node_id), partial(self._printer.line, node_id))
        self._status_poller.connect(node_id, self._now_ms)
        return process

    def _reload_for_restart(self, node: ManagedNode) -> None:
        """Load the configuration file again, because the next process of a node will read it, also after a crash."""
        try:
            self._apply(Reload(self.config, self.environment))
        except ConfigError as error:
            self._log(f"the supervisor keeps its settings: {error.mistakes[0]}")
        hooks = self.config.hooks
        node.set_limits(self.config.supervisor, hooks.short_stopping_ms + STOP_MARGIN_MS, stop_grace_ms(hooks))
        self._gateways.renew(node.id)

    def _spawn_gateway(self, node_id: NodeId, listener: int | None) -> NodeProcess:
        def deliver(line: str) -> None:
            self._gateways.handle_output(node_id, line)
            self._printer.line(f"{node_id} http", line)

        leave_deleted_directory(self.config)
        passed = () if listener is None else (listener,)
        with passed_config.offered(self.config) as settings:
            variables = {passed_config.VARIABLE: str(settings)}
            return self._start_process(
                gateway_command(self.config, node_id, listener), deliver, (*passed, settings), variables
            )

    def _start_process(
        self,
        command: list[str],
        deliver: Callable[[str], None],
        passed: tuple[int, ...] = (),
        variables: Mapping[str, str] = frozendict(),
    ) -> NodeProcess:
        """Start a process with the descriptors `passed` and more `variables`; `deliver` gets its lines."""
        process = NodeProcess(command, {**self.environment, **variables}, deliver, passed)
        for stream in process.streams:
            self._streams[stream.fd] = stream
            self._poller.register(stream.fd, zmq.POLLIN)
        return process

    def _polled_nodes(self) -> list[ManagedNode]:
        """Return the running nodes. In a shutdown, return them only as far as they matter for the job's stop grace."""
        running = [node for node in self.nodes.values() if node.process is not None and node.state is State.RUNNING]
        if self._shutdown is None or self._waits_for_job:
            return running
        return [node for node in running if node.is_in_long_stop]

    def _interval_ms(self, node: ManagedNode) -> float:
        """Return the time until the next status request to a node."""
        starting = not node.answered or not self._ready
        if starting and self._now_ms - node.health.started_ms < FAST_FOR_MS:
            return FAST_MS
        longest_ms = POLL_MS if self._waits_for_job else SLOW_MS
        return min(longest_ms, max(FAST_MS, self.config.supervisor.hung_after_ms / 4))

    def _statuses(self) -> dict[NodeId, Status]:
        return status.recent_statuses(self.nodes, self._now_ms)

    def _log(self, text: str) -> None:
        self._printer.line(OWN_NAME, text)


LEADER_LAST_MS = 1_000
"""How long the leader waits for its followers to stop.

It stops last because it then has no node to transfer leadership to. If it stopped first, another node would be elected
and start the job, only to be stopped as well.
"""
UNKILLABLE_MS = 5_000
"""How long after SIGKILL a process may run before the shutdown goes on without it."""
_REPORT_MS = 5_000
_SKIP_TRANSFER_MS = 50
"""How long after its SIGTERM the leader is told that no other node can take over."""


class Shutdown:
    """Stops all nodes: the followers, then the leader, then the hooks that the guards still run.

    Hooks may run for `scripts_ms` after their node has exited; then they are killed. With `job_first`, the gateways
    and the other nodes keep running until the job's node has stopped.

    Each node has a *guard*, a process that runs its hooks and may outlive it. The guard has a *keeper* process for each
    run of a hook.
    """

    def __init__(
        self,
        nodes: Mapping[NodeId, ManagedNode],
        leader: NodeId | None,
        *,
        scripts_ms: float,
        log: Callable[[str], None],
        now_ms: float,
        job_first: JobFirst | None = None,
        stop_gateways: Callable[[], None] = lambda: None,
    ) -> None:
        self._nodes = nodes
        self._job_first = job_first
        self._stop_gateways = stop_gateways
        self._leader = leader if job_first is None else None
        """The node to stop last; None once it has got all its signals, or if there is no such node."""
        self._scripts_ms = scripts_ms
        self._log = log
        self._leader_at_ms = now_ms + LEADER_LAST_MS
        """When the leader is stopped although followers are still running."""
        self._skip_transfer_at_ms: float | None = None
        """When the leader, which is stopping, is told that no other node can take over."""
        self._report_at_ms = now_ms + _REPORT_MS
        """When to log next what the shutdown waits for."""
        self._kill_at_ms: float | None = None
        """When the remaining processes are killed; set once all nodes have exited."""
        self._give_up_at_ms = math.inf
        """When to go on without the processes that cannot be ended; set once all nodes have exited."""
        self._foreign = [pid for pid in family.own_descendants() if not family.may_signal(pid)]
        """Processes of other users, which a hook has started with sudo or the like."""
        self.complete = False
        """Whether no process of the cluster is left, apart from `survivors`."""
        self.survivors: list[str] = []
        """Processes that cannot be ended, each with its program and user."""
        self._stop_followers_after_job(now_ms)

    @property
    def waits_for_job(self) -> bool:
        """Whether the nodes without the job still have to run."""
        return self._job_first is not None

    @property
    def deadline_ms(self) -> float:
        """When to call `tick` next, at the latest."""
        leader_at_ms = None if self._leader is None else self._leader_at_ms
        due = (self._report_at_ms, leader_at_ms, self._skip_transfer_at_ms, self._kill_at_ms, self._give_up_at_ms)
        return min(at_ms for at_ms in due if at_ms is not None)

    def tick(self, now_ms: float, *, has_children: bool) -> None:
        """Take the next step; called after every exit, and at `deadline_ms`."""
        running = [node for node in self._nodes.values() if node.process is not None]
        for node in self._nodes.values():
            if node.process is None and node.state in (State.BACKOFF, State.FAILED):
                node.stop(now_ms)
        if self.waits_for_job:
            self._stop_followers_after_job(now_ms)
        # The leader is alone if no other node is running.
        self._stop_leader(is_alone={node.id for node in running} <= {self._leader}, now_ms=now_ms)
        if not running and has_children:
            self._end_scripts(now_ms)
        elif not running:
            self.complete = True
        if now_ms >= self._report_at_ms and not self.complete:
            self._report_at_ms = now_ms + _REPORT_MS
            names = ", ".join(node.id for node in running)
            statuses = status.recent_statuses(self._nodes, now_ms).values()
            if not any(each.script and each.script.finishing for each in statuses):  # `FinishingLines` reports that.
                self._log(f"waiting for {names or 'hooks'} to stop; Ctrl-C kills them now")

    def kill(self, now_ms: float) -> None:
        """Send SIGKILL to all nodes and hooks."""
        self._leader = None
        self._skip_transfer_at_ms = None
        for node in self._nodes.values():
            node.abort(now_ms)
        self._scripts_ms = 0
        self._kill_at_ms = None

    def _stop_followers_after_job(self, now_ms: float) -> None:
        """Stop the gateways and all nodes but the leader, unless the job's node has yet to stop."""
        if self._job_first is not None and not self._job_first.advance(now_ms):
            return
        self._job_first = None
        self._stop_gateways()
        for node in self._nodes.values():
            if node.id != self._leader:
                node.stop(now_ms)

    def _stop_leader(self, *, is_alone: bool, now_ms: float) -> None:
        """Stop the leader once it is alone or its wait is over; a moment later, tell it to skip its transfer."""
        if self._leader is None:
            return
        if self._skip_transfer_at_ms is not None and now_ms >= self._skip_transfer_at_ms:
            self._nodes[self._leader].skip_transfer()
            self._leader = None
            self._skip_transfer_at_ms = None
        elif self._skip_transfer_at_ms is None and (is_alone or now_ms >= self._leader_at_ms):
            self._nodes[self._leader].stop(now_ms)
            self._leader_at_ms = math.inf
            self._skip_transfer_at_ms = now_ms + _SKIP_TRANSFER_MS

    def _end_scripts(self, now_ms: float) -> None:
        """Wait for the processes that the nodes have left, and kill them when `scripts_ms` is over."""
        if self.complete:
            return
        if self._kill_at_ms is None:
            self._kill_at_ms = now_ms + self._scripts_ms
        foreign = [pid for pid in self._foreign if not family.may_signal(pid)]
        if foreign:
            self._give_up_at_ms = min(self._give_up_at_ms, now_ms + UNKILLABLE_MS)
        if now_ms >= self._give_up_at_ms:
            # Guard and keeper stay, if they have not been killed. They keep the lock of the node until the
            # process has ended.
            left = foreign or family.own_descendants()
            self.complete = True
            self.survivors = [describe_process(pid) for pid in left] or ["a hidden process"]
            self._log(f"cannot end {', '.join(self.survivors)}")
        elif now_ms >= self._kill_at_ms:
            self._kill_at_ms = now_ms + 100  # A process that was just being forked is killed in the next round.
            self._give_up_at_ms = min(self._give_up_at_ms, now_ms + UNKILLABLE_MS)
            for pid in family.own_descendants():
                family.send(pid, signal.SIGKILL)
