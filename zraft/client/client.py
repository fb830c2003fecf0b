"""The public entry point: `Client`, a program's connection to a cluster.

A client keeps its connection in a `Caller`, which all its parts share. A method with `@operation` only describes its
requests, and the decorator has the `Caller` carry them out. So the user gets an ``X`` where the annotation says
``Call[X]`` or ``Program[X]``.
"""

import errno
import functools
import os
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from pathlib import Path
from types import TracebackType
from typing import Any, Self, cast

import zmq

from zraft import config as configuration
from zraft.client.addresses import check_config, checked_endpoints, has_key
from zraft.client.calls.arguments import checked, checked_source
from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, operation, submitting
from zraft.client.kv import KeyValueClient
from zraft.client.lease_client import LeaseClient
from zraft.client.leases import Lease
from zraft.client.lock_holders import Contender, contenders
from zraft.client.locks import Election, Lock
from zraft.client.members import MembersClient
from zraft.client.patterns.exit_callbacks import is_failure
from zraft.client.transport.leader_request import LeaderClient
from zraft.client.transport.status import ask, read_status
from zraft.client.transport.topology import Topology
from zraft.client.watching.watcher import Watcher
from zraft.config import Config, Limits
from zraft.config.places import FILE, file_of, run_directory
from zraft.config.secret import keyring_of_variable
from zraft.errors import ConfigError, InvalidRequest
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire import requests
from zraft.wire.requests import From, HooksPause, Outcome
lazy from zraft.client.catalog import CatalogClient
lazy from zraft.client.escort import EscortClient
lazy from zraft.client.history import HistoryClient
lazy from zraft.client.keys import KeysClient
lazy from zraft.client.patterns import runs, singleton
lazy from zraft.client.patterns.lock_times import LockTimes, checked_times
lazy from zraft.client.patterns.once import Once
lazy from zraft.client.patterns.semaphore import Semaphore
lazy from zraft.client.patterns.singleton import Singleton
lazy from zraft.client.proxy import BlockingMethod, Proxy, target_of
lazy from zraft.client.query_watch import QueryWatch
lazy from zraft.machines.replicated.base import Replicated

PATIENCE_LOWER_S = 0.3
"""The minimum time that a client waits for a node's answer before it tries another node."""
_PATIENCE_UNKNOWN_S = 1.0
"""How long to wait for a node's answer before trying another node, if the election timeout is unknown."""
_STATUS_S = 0.8
"""How long `Client.status` waits for nodes."""


class Client:
    """A connection to a cluster. It finds the leader, batches calls and retries them; a command is never applied twice.

    Use it in a ``with`` block, or close it when you are done. It is thread-safe. Callbacks of futures must be short,
    since they run in the thread that does the input and output: the client's own, or one that makes a blocking call.

    It may be used in signal handlers, under gevent, and in a forked process, which gets a connection of its own. Locks,
    leases and watches stay with the parent. A copy, as `multiprocessing` passes it to a new process, is another client.

    Parameters
    ----------
    config
        The path of a run directory such as ``".zraft"`` or of a configuration file, a `Config`, or one node's client
        endpoint. By default the file in ZRAFT_CONFIG, or with ZRAFT_DISCOVERY_DNS only the variables, or else
        ``.zraft/cluster.yaml``.
    endpoints
        Instead of `config`: client endpoints of one or more nodes. The client learns the other nodes from them. For an
        encrypted cluster, ZRAFT_SECURITY_SECRET_FILE must be set.
    timeout_s
        How long each call may take before it fails.
    node
        With `config`: send every request to this node only. Only a leader accepts commands, and reads that are neither
        from a follower nor stale.

    Raises
    ------
    ConfigError
        Both `config` and `endpoints` are given, one of them is invalid, or no configuration is found. The constructor
        does not check whether the cluster answers; the first call does.
    """

    def __init__(
        self,
        config: Config | str | Path | None = None,
        *,
        endpoints: Iterable[str] | None = None,
        timeout_s: float = 5.0,
        node: NodeId | None = None,
    ) -> None:
        check_config(config)
        if config is None and endpoints is None:
            config = _of_variables()
        elif isinstance(config, str) and config.startswith(("tcp://", "ipc://")) and endpoints is None:
            endpoints = [config]
            config = None
        # Exactly one of the two must be known by now.
        if (config is None) == (endpoints is None):
            raise ConfigError(
                "a client needs either config= or endpoints=; "
                f"without both, set ZRAFT_CONFIG, or have {run_directory() / FILE}, which zraft cluster up creates"
            )
        if node is not None and config is None:
            raise ConfigError("node= names a node of config=, which is not given")
        if isinstance(node, str) and has_key(node):
            raise ConfigError("node= must be the name of a node, and not a key")
        if timeout_s <= 0:
            raise ConfigError(f"timeout_s is {timeout_s:g}; it must be above 0")
        topology = None
        patience_s = _PATIENCE_UNKNOWN_S
        seeds = []  # Without a configuration: the endpoints at which the client asks for the topology.
        if config is not None:
            config = config if isinstance(config, Config) else configuration.load(file_of(config))
            topology = Topology.of(config) if node is None else Topology.of_one(config, node)
            patience_s = max(PATIENCE_LOWER_S, config.election.timeout_upper_ms / 1_000)
        else:
            seeds = checked_endpoints(endpoints)
        if topology is None and not seeds:
            raise ConfigError("endpoints is empty; name the client endpoint of at least one node")
        try:
            keyring = keyring_of_variable() if seeds else None
            self._caller = Caller(topology, seeds, patience_s, timeout_s, keyring)
        except zmq.ZMQError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                raise ConfigError("a client cannot open its sockets: too many open files; raise ulimit -n") from error
            raise ConfigError(f"not endpoints (tcp://host:port or ipc://path): {', '.join(seeds)}: {error}") from error
        self._config = config
        self._mounted = {} if config is None else config.machines
        """The user's state machines in the configuration: the path of each class, by the name of the machine."""
        self.kv = KeyValueClient(self._caller)
        """The key-value store."""
        self.leases = LeaseClient(self._caller)
        """The leases of the key-value store; `lease` is all that most programs need."""
        self.members = MembersClient(self._caller)
        """The members of the cluster."""

    # These parts are imported lazily: a program seldom uses all of them, and their modules take longer to import than
    # all the rest.

    @functools.cached_property
    def history(self) -> HistoryClient:
        """The API for the cluster's past elections, leaders and events."""
        return HistoryClient(self._caller)

    @functools.cached_property
    def catalog(self) -> CatalogClient:
        """The API of the catalog, which stores brokers, topics, partitions and producers."""
        return CatalogClient(self._caller)

    @functools.cached_property
    def escort(self) -> EscortClient:
        """The API of the escort, a state machine that moves the nodes as a formation on a plane."""
        return EscortClient(self._caller)

    @functools.cached_property
    def keys(self) -> KeysClient:
        """The keys of the clients of an encrypted cluster."""
        return KeysClient(self._caller)

    @property
    def watcher(self) -> Watcher:
        """All watches of this client."""
        return self._caller.watcher

    def lease(self, ttl_s: float = 10.0) -> Lease:
        """Return a lease: the keys that are put with it are removed when this program has been gone for `ttl_s`.

        The client renews the lease. It lasts at least 2 s, and a whole number of seconds.
        """
        return self.leases.grant(ttl_s)

    def lock(self, name: str | bytes, ttl_s: float = 10.0, *, wait_s: float | None = None) -> Lock:
        """Return a distributed lock; use it in a ``with`` statement, which blocks until the lock is acquired.

        The lock expires `ttl_s` after this program has vanished. The program itself notices that earlier: `Lock.lost`.

        With `wait_s`, a ``with`` statement raises `LockTimeout` if the lock is not free in that time; `acquire` ignores
        it. If no node answers, you get the usual error after the client's `timeout_s` instead.

        A block ends with `LockLost` if the lock was lost, unless `Lock.lost` has already told you so. That includes a
        `close` by another thread or task. If only the release fails, the client logs that and keeps trying.
        """
        return Lock(self._caller, name, ttl_s, wait_s=wait_s)

    def election(self, name: str | bytes, ttl_s: float = 10.0) -> Election:
        """Return an election among programs: one of them leads at a time.

        Join it with `campaign`. It has `token` and `lost`, as a lock does.
        """
        return Election(self._caller, name, ttl_s)

    def singleton(
        self,
        name: str | bytes,
        on_start: Callable[[], object] | None = None,
        on_stop: Callable[[], object] | None = None,
        *,
        run: Callable[[], object] | None = None,
        ttl_s: float = 10.0,
        grace_s: float = 3.0,
        fast_handover: bool = False,
    ) -> Singleton:
        """Run work in one process at a time, with failover when that process ends; return at once.

        Unlike a lock, it needs no further call: your process joins the singleton's queue at once.

        Parameters
        ----------
        on_start
            Called in a thread when this process becomes active. It starts the work, and returns. If it raises, another
            process takes over.
        on_stop
            Called `grace_s` before another process could start, and at `close` or a clean exit. If `on_start` is still
            running then, it is called again after that.
        run
            In place of `on_start`, for work that blocks until `on_stop`. If it returns by itself, the lock is released.
        ttl_s
            How long after this process vanishes another process takes over.
        grace_s
            Work that ends within this time after the stop began never overlaps with that of the next process.
        fast_handover
            States that the work has no child processes, and is over when the callbacks have returned. The next process
            then starts at once; after a kill, only if a standby runs on the same host.

        Raises
        ------
        ConfigError
            `ttl_s` is too short for `grace_s`.
        InvalidRequest
            The name is empty, or too long. A refusal by the cluster comes later, in `Singleton.error`.
        """
        return self._new_singleton(
            name, on_start, on_stop, run, ttl_s=ttl_s, grace_s=grace_s, fast_handover=fast_handover
        ).start()

    def _new_singleton(
        self,
        name: str | bytes,
        *work: Callable[[], object] | None,
        ttl_s: float = 10.0,
        grace_s: float = 3.0,
        fast_handover: bool = False,
    ) -> Singleton:
        """Return a singleton that is not started yet. `work` is `on_start`, `on_stop` and `run`."""
        callbacks = runs.Callbacks(*work, takes_coroutines=False)
        new_run = functools.partial(runs.ThreadRun, callbacks)
        times = self._lock_times(ttl_s, grace_s)
        return singleton.Singleton(self._caller, name, ttl_s, times, new_run, fast_handover=fast_handover)

    def once(
        self, name: str | bytes, keep_s: float | None = None, *, ttl_s: float = 10.0, blocking: bool = True
    ) -> Once:
        """Return a context manager that runs work once across all programs: it yields True to the one that must do it.

        The others wait meanwhile, and get False once the work has succeeded. If the block raises, or its program dies,
        the next waiter gets True. A success is forgotten after `keep_s`; by default never. The block ends with
        `LockLost` if its lock was lost. With ``blocking=False``, the others get False at once. ``sys.exit(0)`` in the
        block is a success, unless a signal handler calls it. ``zraft once --list`` shows the last attempt.

        Use it as ``with client.once(name) as first``. The `Once` object has `token` and `lost`, as a lock does.
        """
        return Once(self._caller, name, keep_s, ttl_s, blocking=blocking)

    def semaphore(
        self, name: str | bytes, slots: int, ttl_s: float = 10.0, *, wait_s: float | None = None
    ) -> Semaphore:
        """Return a distributed semaphore for `slots` holders, first come, first served; use it like `lock`.

        A ``with`` block gives you a `Slot`, which has `slot`, `token` and `lost`.
        """
        return Semaphore(self._caller, name, slots, ttl_s, wait_s=wait_s)

    def _lock_times(self, ttl_s: float, grace_s: float) -> LockTimes:
        """Return when work under a lock must stop. Without a configuration, the default timeouts are assumed."""
        return checked_times(self._config or Config(()), ttl_s, grace_s, ("ttl_s", "grace_s"))

    @operation
    def locks(self, name: str | bytes | None = None) -> Program[list[Contender]]:
        """Return the holders and waiters of all locks and elections, or only of `name`, in queue order."""
        return contenders(self._caller, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._caller.has_left_block = True
        if is_failure(error):
            self._caller.close(failure=error)
        else:
            self.close()
        if error is None:
            self._caller.raise_unread_error()

    @property
    def limits(self) -> Limits | None:
        """The cluster's limits for keys and values. With `endpoints`, None until a node has answered."""
        return self._caller.limits

    @property
    def timeout_s(self) -> float:
        """How long each call may take before it fails."""
        return self._caller.timeout_s

    @property
    def header(self) -> requests.Header | None:
        """The store's `revision` and the `term` in the newest answer. Each future also has its own `header`."""
        return self._caller.connection.header

    def machine[Machine: Replicated](self, kind: type[Machine], name: str | None = None) -> Machine:
        """Return a proxy whose methods call the commands and queries of a `Replicated` class in the cluster.

        ``jobs.add("x")`` waits for the result, ``jobs.add.submit("x")`` returns a future, and ``jobs.count.watch()``
        follows the answer of a query. Nothing is sent before the first call. `AsyncClient` has no `submit`. Pass the
        query's arguments to `watch`; you need not close the watch.

        The proxy does not have the fields of the class, so read them through a query. You can pickle it and use it
        after a fork, as you can a client.

        A call raises the exceptions that the class lists in `errors`. For a subclass that your program does not know,
        you get the listed class itself. `WrongArgument` means that nothing was sent.

        Your program may be unable to decode an answer, such as a subclass of a record that it has not imported. For a
        command, you then get `OutcomeUnknown`, although the command was carried out. For a query, you get
        `Unavailable`.

        A type checker knows the arguments and results of your methods. To annotate the proxy yourself, write `Jobs`.
        For `AsyncClient.machine`, write ``type[Jobs]``: that is how the type checker learns that calls must be awaited.

        Parameters
        ----------
        name
            The name of the state machine. By default the name under which the client's configuration mounts the class,
            if it has exactly one; otherwise the name of the class in lower case.
        """
        return cast(Machine, Proxy(target_of(self._caller, kind, name, self._mounted), BlockingMethod))

    @operation
    def command(self, machine: str, command: bytes, read: Callable[[bytes], Any] = bytes) -> Call[Any]:
        """Have a state machine apply `command`, exactly once; return the result. For state machines of your own.

        Parameters
        ----------
        machine
            The name under which the configuration mounts the state machine.
        command
            The argument of its `apply`, as bytes.
        read
            Converts the bytes that `apply` returned to the result.
        """
        return Call(*checked(machine, command, read, "command"))

    @operation
    def query(
        self, machine: str, query: bytes, read: Callable[[bytes], Any] = bytes, source: From = From.LEADER
    ) -> Call[Any]:
        """Have a state machine answer `query`; return the result.

        Parameters
        ----------
        machine, query, read
            As for `command`, with the state machine's `query` instead of `apply`.
        source
            Which nodes may answer. `From.LEADER` and `From.ANY` are linearizable; `From.STALE` is not.
        """
        return Call(*checked(machine, query, read, "query"), checked_source(source))

    submit_command = submitting(command)
    submit_query = submitting(query)

    def watch_query(self, machine: str, query: bytes, read: Callable[[bytes], Any] = bytes) -> QueryWatch[Any]:
        """Watch a query's answer as it changes: iterate over it, or wait for it. The parameters are as for `query`."""
        return QueryWatch(self._caller, *checked(machine, query, read, "query"))

    def wait[Result](self, future: Future[Result]) -> Result:
        """Wait for a future of this client and return its result.

        Waiting inside a future's callback would deadlock the client, so there it raises an error.
        """
        return self._caller.wait(future)

    def status(self) -> dict[NodeId, requests.Status | None]:
        """Return the status of every node, as it reports it; None for a node that does not answer within 0.8 s.

        The first call also waits for a slow name server, for about 6 s at most.
        """
        topology = self.topology()
        replies = ask(
            topology.cluster_id,
            topology.endpoints,
            requests.StatusRequest,
            min(_STATUS_S, self.timeout_s),
            keyring=topology.keyring,
            is_all=True,
        )
        return {node: None if reply is None else read_status(reply.result) for node, reply in replies.items()}

    def pause_hooks(self) -> None:
        """Pause the failover: until `resume_hooks`, a change of leader neither starts nor stops the job.

        It is safe to call this while the failover is paused already. If no leader accepts the request, the call
        fails up to 1 s later than `timeout_s`.
        """
        self._set_paused(True)

    def resume_hooks(self) -> None:
        """Resume the failover of the job. Like `pause_hooks`, it is safe to repeat, and has the same time limit."""
        self._set_paused(False)

    def _set_paused(self, paused: bool) -> None:
        """Have the leader replicate whether hooks are paused; return once that is in effect."""
        until = monotonic() + self.timeout_s
        leader = LeaderClient(self.topology(), self._caller.patience_s)
        try:
            request = functools.partial(HooksPause, paused=paused)
            reply = leader.ask(request, until, changes=True, check_with="zraft status")
        finally:
            leader.close()
        if reply.outcome != Outcome.DONE:
            raise InvalidRequest(reply.message)

    def topology(self) -> Topology:
        """Return the cluster's id, endpoints and limits once they are known; raise `Unavailable` if no node answers."""
        return self._caller.topology()

    def close(self) -> None:
        """Stop singletons, wait for submitted writes, release locks and elections, and free all resources.

        The wait for the writes lasts at most `timeout_s`. All other calls in flight fail. Other leases are left to
        expire. If no node answers, the release takes about 2 s, and the locks expire too.

        Once the client is closed, this raises the first error of a submitted write that you have not read from its
        future, or else `OutcomeUnknown` if such a write is unfinished. The end of a ``with`` block does the same.
        If the block raises, it prints that error, and your exception goes on. It does not wait after Ctrl-C, a
        cancellation, or a ``sys.exit`` in a signal handler.
        """
        self._caller.close(finishes_writes=True)


def _of_variables() -> Config | None:
    """Load the default configuration as the CLI does: from the environment, or else from the run directory."""
    if path := os.environ.get("ZRAFT_CONFIG"):
        return configuration.load(file_of(path))
    if os.environ.get("ZRAFT_DISCOVERY_DNS"):
        return configuration.load(None)
    try:
        path_here = run_directory() / FILE
        path_here.stat()
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise ConfigError(
            f"{path_here}: {error.strerror}; name a file that this user may read in ZRAFT_CONFIG"
        ) from error
    return configuration.load(path_here)
