"""The commands of `zraft cluster`, as the supervisor carries them out.

Each one acts on nodes, waits for the effect, and returns a line about it. It is a generator: it yields what it waits
for, and the loop of the supervisor resumes it.

A request names a node, or a *role*: ``leader`` or ``follower``. The *stop grace* is the time that a job gets to finish
its work, and a *long stop* is the stop of a node that has one.
"""

from collections.abc import Callable, Generator, Mapping
from typing import Any, NamedTuple, Protocol

from zraft.admin.observe.roles import ROLES, by_role
from zraft.client.transport.status import Elected
from zraft.config import Config, load, node_list
from zraft.config.plain_text import refuse_plain_text
from zraft.errors import InvalidRequest, NotFound, Unavailable, ZraftError
from zraft.raft.types import NodeId, Role
from zraft.supervisor.control import BAR_JOB, ReceivedRequest, Request
from zraft.supervisor.node_state import ManagedNode, State
from zraft.wire.requests import Status

_ELECTION_MS = 10_000
"""How long a command for the leader or a follower waits until there is one."""
_ELECTIONS_ALONE = 3
"""In a cluster on several hosts: for how many election timeouts the start of one host waits for a leader."""
_ROUND_MS = 300
"""How long a status round waits for slow nodes."""
_EFFECT_MS = 5_000
"""How long the operating system may take to carry out SIGKILL or SIGSTOP."""


class Wait(NamedTuple):
    """What a command yields to wait until `condition` holds or the time is over; ``yield`` returns whether it holds."""

    condition: Callable[[], bool]
    timeout_ms: float


class Answer(NamedTuple):
    """What a command returns when it has succeeded."""

    message: str
    result: Any = None


Steps = Generator[Wait, bool, Answer]


class SupervisedCluster(Protocol):
    """What commands need of the supervisor."""

    nodes: dict[NodeId, ManagedNode]
    config: Config
    environment: Mapping[str, str]
    """Environment variables of the nodes."""

    @property
    def stopping(self) -> bool:
        """Whether all nodes are being stopped."""

    @property
    def stop_ms(self) -> float:
        """How long a clean stop of a node may take, without its stop grace."""

    def reload(self) -> tuple[dict[str, str], list[str]]:
        """Read the file again, before a restart; return the changes by key, and notes."""

    def reload_job(self) -> None:
        """Read the section ``hooks`` again."""

    def now_ms(self) -> float:
        """Return the time of the current turn."""

    def poll_now(self) -> None:
        """Ask all nodes for their status without waiting for the next interval."""

    def statuses_since(self, since_ms: float) -> dict[NodeId, Status]:
        """Return the status of each running node that has answered a request sent at `since_ms` or later."""

    def elected(self) -> Elected | None:
        """Return the leader, once the cluster is ready."""

    def have_answered(self) -> bool:
        """Return whether all nodes have started and answered once, or the cluster has been ready."""

    def gateway_lines(self) -> tuple[list[str], bool]:
        """Return where the gateways listen, and whether the first one serves or all have failed."""

    def diagnosis(self) -> str:
        """Return why the cluster is not ready."""

    def set_config(self, config: Config) -> None:
        """Replace the configuration: add its new nodes, and drop removed ones, which must not be running."""

    def shut_down(self) -> None:
        """Start to stop all nodes."""

    def is_down(self) -> bool:
        """Return whether no process of the cluster is left."""

    @property
    def survivors(self) -> list[str]:
        """The processes of hooks that SIGKILL has not ended, once the cluster is down."""

    def describe(self) -> dict[str, object]:
        """Return the keys of `zraft cluster status --json`, and for each node also its `reason`."""


class Task:
    """One command in progress: the request that started it, and the generator of its steps."""

    def __init__(self, received: ReceivedRequest, steps: Steps) -> None:
        self.received = received
        self.answer: Answer | None = None
        """Set once the command has succeeded."""
        self.error: ZraftError | None = None
        """Set once it has failed."""
        self._steps = steps
        self._wait: Wait | None = None
        """What the command waits for; None before the first step."""
        self.deadline_ms = float("-inf")
        """When the command is resumed even though its condition does not hold."""

    @property
    def ended(self) -> bool:
        """Whether `answer` or `error` is set."""
        return self.answer is not None or self.error is not None

    def advance(self, now_ms: float) -> None:
        """Run the command until it ends or has to wait."""
        while not self.ended:
            holds = self._wait is not None and self._wait.condition()
            if self._wait is not None and not holds and now_ms < self.deadline_ms:
                return
            try:
                # A generator must be started with None. Later it gets whether its condition has held.
                self._wait = self._steps.send(None if self._wait is None else holds)  # type: ignore[arg-type]
                self.deadline_ms = now_ms + self._wait.timeout_ms
            except StopIteration as stop:
                self.answer = stop.value
            except ZraftError as error:
                self.error = error


def steps(cluster: SupervisedCluster, request: Request) -> Steps:
    """Return the steps that carry out `request`."""
    command = COMMANDS.get(request.verb)
    if command is None:
        raise InvalidRequest(f"{request.verb}: no such command; this supervisor has {', '.join(COMMANDS)}")
    has_long_stop = any(node.is_in_long_stop for node in cluster.nodes.values())
    cuts_stop_short = has_long_stop and request.verb in ("kill", "which")
    if cluster.stopping and request.verb not in ("status", "down", BAR_JOB) and not cuts_stop_short:
        raise Unavailable("the cluster is stopping")
    return command(cluster, request)


def _version(cluster: SupervisedCluster, request: Request) -> Steps:
    """Answer at once, without asking the nodes. Every reply has the version."""
    yield from ()
    return Answer("")


def _status(cluster: SupervisedCluster, request: Request) -> Steps:
    yield from _poll(cluster)
    return Answer("", cluster.describe())


def _wait(cluster: SupervisedCluster, request: Request) -> Steps:
    """Wait for a leader.

    If the other nodes are on hosts that may start later, it is enough that the node of this host runs. The wait also
    ends if a node *stays out*: it takes no part, because a recovery has superseded its data.
    """

    def runs_alone() -> bool:
        return cluster.config.spans_hosts and not cluster.stopping and bool(cluster.statuses_since(since_ms))

    def stays_out() -> bool:
        return not cluster.stopping and any(each.stays_out for each in cluster.statuses_since(since_ms).values())

    def is_over() -> bool:
        return cluster.elected() is not None or cluster.stopping or stays_out()

    since_ms = cluster.now_ms()
    yield Wait(lambda: is_over() or runs_alone(), request.timeout_ms)
    # This node runs. Give the other hosts a short time to elect a leader with it.
    if runs_alone():
        left_ms = since_ms + request.timeout_ms - cluster.now_ms()
        yield Wait(is_over, min(_ELECTIONS_ALONE * cluster.config.election.timeout_upper_ms, left_ms / 2))
    found = cluster.elected()
    if found is None and (runs_alone() or stays_out()):
        return Answer(cluster.diagnosis())
    if found is None or cluster.stopping:
        raise Unavailable(cluster.diagnosis())
    return Answer("", {"leader": found.leader, "term": found.term, "agreeing": list(found.agreeing)})


def _answering(cluster: SupervisedCluster, request: Request) -> Steps:
    """Wait until all nodes have answered; return whether they have."""
    yield Wait(lambda: cluster.have_answered() or cluster.stopping, request.timeout_ms)
    return Answer("", cluster.have_answered())


def _gateways(cluster: SupervisedCluster, request: Request) -> Steps:
    """Wait until the first gateway serves; return the lines that say where they all listen."""
    # `gateway_lines` returns the lines, and whether the start of the gateways is over.
    yield Wait(lambda: cluster.gateway_lines()[1] or cluster.stopping, request.timeout_ms)
    return Answer("", cluster.gateway_lines()[0])


def _down(cluster: SupervisedCluster, request: Request) -> Steps:
    cluster.shut_down()
    if not (yield Wait(cluster.is_down, request.timeout_ms)):
        raise Unavailable("the nodes are still stopping; see: zraft cluster status")
    count = len(cluster.nodes)
    stopped = f"{count} node{'' if count == 1 else 's'} stopped"
    if cluster.survivors:
        raise ZraftError(
            f"{stopped}, but their scripts have left what this user cannot end: {', '.join(cluster.survivors)};"
            " end it as root"
        )
    where = " on this host" if cluster.config.spans_hosts else ""
    return Answer(f"{stopped}; no process of the cluster is left{where}")


def _kill(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _running_node(cluster, request)
    process = node.process
    pid = _pid(node)
    node.kill(cluster.now_ms())
    yield from _until(lambda: node.process is not process, _EFFECT_MS, f"{node.id} (pid {pid}) has not exited yet")
    outcome = "it stays stopped" if node.state is State.STOPPED else "restarting"
    return Answer(f"{node.id} (pid {pid}) killed; {outcome}")


def _stop(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _node(cluster, request)
    if node.process is None:
        before = node.state
        node.stop(cluster.now_ms())
        if before is State.STOPPED:
            return Answer(f"{node.id} is already stopped")
        return Answer(f"{node.id} stopped; its state was {before}")
    pid = _pid(node)
    yield from _stop_process(cluster, node)
    return Answer(f"{node.id} (pid {pid}) stopped; start it with: zraft cluster start {node.id}")


def _bar_job(cluster: SupervisedCluster, request: Request) -> Steps:
    """Keep the nodes from starting the job for `signals.CLUSTER_STOPS_MS`.

    Unlike a shutdown, this does not tell the nodes to skip their leadership transfer. A node would never forget that
    signal, and some of these nodes keep running.
    """
    for node in cluster.nodes.values():
        # The signal would kill a node that is starting or exiting.
        handles_signal = node.answered and not node.is_ending
        if handles_signal:
            node.bar_job()
    yield from ()  # Every command must be a generator, also one that never waits.
    return Answer("")


def _start(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _node(cluster, request)
    if node.state is State.PAUSED:
        raise NotFound(f"{node.id} is paused, not stopped; resume it with: zraft cluster resume {node.id}")
    if node.is_restarting:
        raise Unavailable(f"{node.id} is still stopping for a restart, and then starts by itself")
    if node.is_ending:
        raise Unavailable(still_stopping(node.id))
    if node.process is not None:
        return Answer(f"{node.id} is already running (pid {_pid(node)}){_role_hint(cluster, request, State.STOPPED)}")
    node.start(cluster.now_ms())
    yield from _until_answered(cluster, node, request)
    return Answer(f"{node.id} started (pid {_pid(node)})")


def still_stopping(node: NodeId) -> str:
    """Return why a node cannot be started yet."""
    return f"{node} is still stopping; once it has stopped, run: zraft cluster start {node}"


def _restart(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _node(cluster, request)
    process = node.process
    if process is None:
        node.start(cluster.now_ms(), is_restart=True)
    else:
        node.restart(cluster.now_ms())
        limit_ms = cluster.stop_ms + node.stop_grace_ms + _EFFECT_MS
        yield from _until(lambda: node.process is not process, limit_ms, f"{node.id} has not stopped yet")
    yield from _until_answered(cluster, node, request)
    return Answer(f"{node.id} restarted (pid {_pid(node)})")


def _reload(cluster: SupervisedCluster, request: Request) -> Steps:
    """Read the configuration file again; return what changes, and the name of the node that the request means."""
    node = (yield from _node(cluster, request)).id if request.node else None
    changes, notes = cluster.reload()
    return Answer("", {"node": node, "changes": changes, "notes": notes, "stop_ms": cluster.stop_ms})


def _reload_job(cluster: SupervisedCluster, request: Request) -> Steps:
    """Allow the nodes the time that the hooks in the file need at a stop."""
    yield from ()
    cluster.reload_job()
    return Answer("")


def _pause(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _running_node(cluster, request)
    if node.state is State.PAUSED:
        return Answer(f"{node.id} is already paused")
    process = node.process
    pid = _pid(node)
    node.pause()
    yield from _until(
        lambda: node.process is not process or node.was_suspended(),
        _EFFECT_MS,
        f"{node.id} (pid {pid}) is not suspended yet",
    )
    if node.process is not process:
        raise NotFound(f"{node.id} (pid {pid}) exited before it could be paused")
    return Answer(f"{node.id} (pid {pid}) paused; resume it with: zraft cluster resume {node.id}")


def _resume(cluster: SupervisedCluster, request: Request) -> Steps:
    node = yield from _running_node(cluster, request)
    if node.state is not State.PAUSED:
        return Answer(f"{node.id} is not paused{_role_hint(cluster, request, State.PAUSED)}")
    node.resume(cluster.now_ms())
    yield from _until_answered(cluster, node, request)
    return Answer(f"{node.id} (pid {_pid(node)}) resumed")


def _role_hint(cluster: SupervisedCluster, request: Request, state: State) -> str:
    """Return a hint that lists the nodes in `state`, if the request has named a role instead of a node.

    Only a running node has a role, so the user may have meant one of these. The text is empty if there is none.
    """
    found = [name for name, each in cluster.nodes.items() if each.state is state and request.node not in cluster.nodes]
    return f"; {state}, and so without a role: {' '.join(found)}" if found else ""


def _which(cluster: SupervisedCluster, request: Request) -> Steps:
    """Return the name of a node that may be given by its role."""
    node = yield from _node(cluster, request)
    return Answer(node.id, {"node": node.id})


def _add(cluster: SupervisedCluster, request: Request) -> Steps:
    """Add a node to the configuration and start it; the client then makes it a member."""
    if cluster.config.spans_hosts:
        raise InvalidRequest("nodes join this cluster with a token: zraft token create, then zraft join on their host")
    name = request.node or node_list.next_name(cluster.config)
    if name not in cluster.nodes:
        data = cluster.config.data_directory(name)
        if data.exists():
            raise InvalidRequest(f"{data}: holds the data of a removed node; move it away, or choose another name")
        refuse_plain_text(load(cluster.config.path, env=cluster.environment))  # The new node reads the file as it is.
        cluster.set_config(node_list.add_node(cluster.config, name, cluster.environment))
    node = cluster.nodes[name]
    if node.state is State.PAUSED:
        raise NotFound(f"{name} is paused; resume it with: zraft cluster resume {name}")
    if node.process is None:
        node.start(cluster.now_ms())
    try:
        yield from _until_answered(cluster, node, request)
    except Unavailable as error:
        raise Unavailable(
            f"{error}; it is not a member yet: try again with zraft cluster add --name {name}, or remove it with"
            f" zraft cluster remove {name}"
        ) from error
    configured = cluster.config.node(name)
    return Answer(
        f"{name} started (pid {_pid(node)})",
        {"node": name, "endpoints": [configured.peer, configured.client, configured.events]},
    )


def _forget(cluster: SupervisedCluster, request: Request) -> Steps:
    """Stop a node that is no longer a member, and remove it from the configuration."""
    name = request.node or ""
    node = cluster.nodes.get(name)
    if node is None:
        return Answer(f"{name} is no longer a node of this cluster")
    if node.process is not None:
        yield from _stop_process(cluster, node)
    else:
        node.stop(cluster.now_ms())
    if cluster.stopping or name not in cluster.nodes:
        raise Unavailable(f"the whole cluster stopped while {name} was removed; its configuration still names {name}")
    data = cluster.config.data_directory(name)
    cluster.set_config(node_list.remove_node(cluster.config, name, cluster.environment))
    return Answer(f"{name} stopped and removed from the configuration; its data remains in {data}")


COMMANDS: dict[str, Callable[[SupervisedCluster, Request], Steps]] = {
    "version": _version,
    "status": _status,
    "wait": _wait,
    "answering": _answering,
    "gateways": _gateways,
    "down": _down,
    "kill": _kill,
    "stop": _stop,
    BAR_JOB: _bar_job,
    "start": _start,
    "restart": _restart,
    "reload": _reload,
    "reload-job": _reload_job,
    "pause": _pause,
    "resume": _resume,
    "which": _which,
    "add": _add,
    "forget": _forget,
}
"""All commands, by the `verb` of a request."""


def _node(cluster: SupervisedCluster, request: Request) -> Generator[Wait, bool, ManagedNode]:
    """Return the node that the request names, by its name or by its role."""
    name = request.node or ""
    if name in cluster.nodes:
        return cluster.nodes[name]
    known = ", ".join(cluster.nodes)
    if not name and len(cluster.nodes) == 1:
        return cluster.nodes[known]  # With one node, that text is just its name.
    if not name:
        raise InvalidRequest(
            f"name a node: {known}, leader or follower; the whole cluster has zraft cluster up and down"
        )
    if cluster.config.spans_hosts:
        # Among several hosts, the only role that can be named is the leader, and only if it is on this host.
        found = next(by_role((yield from _poll(cluster)), name), None) if name == Role.LEADER else None
        if found is None:
            raise InvalidRequest(f"{name}: this host runs only {known}; give this command on the host of that node")
        return cluster.nodes[found]
    if name not in ROLES:
        raise InvalidRequest(f"{name}: no such node; there are {known}, and leader and follower")
    deadline_ms = cluster.now_ms() + min(_ELECTION_MS, request.timeout_ms)
    while True:
        statuses = yield from _poll(cluster)
        found = next(by_role(statuses, name), None)
        if found is not None:
            return cluster.nodes[found]
        if cluster.now_ms() >= deadline_ms:
            raise Unavailable(f"no node is {name} now: {cluster.diagnosis()}")
        yield Wait(lambda: False, 20)  # Sleep for 20 ms.


def _poll(cluster: SupervisedCluster) -> Generator[Wait, bool, dict[NodeId, Status]]:
    """Ask all running nodes for their status; return the answers that arrive within `_ROUND_MS`."""
    since_ms = cluster.now_ms()
    cluster.poll_now()
    running = [node.id for node in cluster.nodes.values() if node.answered and node.state is State.RUNNING]
    yield Wait(lambda: cluster.statuses_since(since_ms).keys() >= set(running), _ROUND_MS)
    return cluster.statuses_since(since_ms)


def _running_node(cluster: SupervisedCluster, request: Request) -> Generator[Wait, bool, ManagedNode]:
    """Return the node that the request names; raise `NotFound` when it has no process."""
    node = yield from _node(cluster, request)
    if node.process is None:
        raise NotFound(f"{node.id} is not running ({node.state}); start it with: zraft cluster start {node.id}")
    return node


def _stop_process(cluster: SupervisedCluster, node: ManagedNode) -> Generator[Wait, bool]:
    """Stop a running node cleanly, and wait until its process has exited."""
    process = node.process
    node.stop(cluster.now_ms())
    limit_ms = cluster.stop_ms + node.stop_grace_ms + _EFFECT_MS
    yield from _until(lambda: node.process is not process, limit_ms, f"{node.id} has not stopped yet")


def _until_answered(cluster: SupervisedCluster, node: ManagedNode, request: Request) -> Generator[Wait, bool]:
    """Wait until a started node answers; raise `Unavailable` when it exits or does not answer in time."""
    since_ms = cluster.now_ms()
    cluster.poll_now()
    down = (State.FAILED, State.STOPPED, State.BACKOFF)
    yield Wait(lambda: node.state in down or node.id in cluster.statuses_since(since_ms), request.timeout_ms)
    if node.state in down:
        raise Unavailable(f"{node.id} is not running ({node.state}): {node.reason or 'stopped by command'}")
    if node.id not in cluster.statuses_since(since_ms):
        raise Unavailable(f"{node.id} (pid {_pid(node)}) is running but does not answer yet")


def _until(condition: Callable[[], bool], timeout_ms: float, error: str) -> Generator[Wait, bool]:
    """Wait until `condition` holds; raise `Unavailable` with the message `error` at the timeout."""
    if not (yield Wait(condition, timeout_ms)):
        raise Unavailable(error)


def _pid(node: ManagedNode) -> int:
    assert node.process is not None, f"{node.id} has no process"
    return node.process.pid
