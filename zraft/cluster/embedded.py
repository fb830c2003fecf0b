"""`zraft.run_node`: one node as a child process of the user's program. The child's side is `zraft.cli.embedded`.

The child gets an `Order` on its standard input. It answers on a pipe, with one `Report` on a line when it is up, and
another if it fails.
"""

import json
import logging
import os
import signal
import subprocess
import sys
import sysconfig
import threading
from collections.abc import Mapping
from contextlib import suppress
from itertools import accumulate
from pathlib import Path
from types import TracebackType
from typing import Any, Self
lazy import asyncio

import msgspec

from zraft import errors
from zraft.config import Config, load
from zraft.config.in_memory import checked
from zraft.config.loading import refuse_discovery
from zraft.config.plain_text import refuse_plain_text
from zraft.config.socket_place import with_usable_sockets
from zraft.errors import ConfigError, Unavailable, ZraftError
from zraft.raft.types import NodeId
from zraft.supervisor.node_state import describe_exit
from zraft.system.descriptors import is_readable
from zraft.wire import decoding

MAIN = "__main__"
"""The module of the Python script that the user has started."""
# The program of the child. It sets the search path before it imports zraft.
_BOOT = (
    "import json, sys; order = json.loads(sys.stdin.buffer.readline()); sys.path[:] = order['first_path'];"
    " from zraft.cli.embedded import main; main(order)"
)
_STOP_MARGIN_S = 10
_LOOK_EVERY_S = 0.2
_READ_BYTES = 1 << 16

is_node = False
"""Whether this process is such a child."""


class Order(msgspec.Struct):
    """What the child needs to know."""

    config: Config
    node: NodeId
    parent: int
    """The process id of the program. The child ends with it."""
    reports: int
    """The descriptor of the pipe."""
    first_path: list[str]
    """``sys.path`` while zraft is loaded: with the standard library first."""
    path: list[str]
    modules: dict[str, str | list[str]]
    """The loaded modules and packages of the state machines: each a file, or the directories of a namespace."""
    main_module: str | None
    """The name of `MAIN`, if the program was started with ``python -m``."""
    resets: bool
    """Whether clients may empty the state machines, as the pytest plugin does."""


class Report(msgspec.Struct):
    """A line of the child: it is up, or else has failed."""

    error: str = ""
    """The name of its class in `zraft.errors`."""
    message: str = ""


def run_node(
    config: str | os.PathLike[str] | Config | Mapping[str, Any], node: str, *, timeout_s: float = 600.0
) -> ChildNode:
    """Return a context manager that runs a node as a child process, for ``with`` or ``async with``.

    The block begins when the node serves its sockets; there need be no leader yet. At its end the node is stopped
    cleanly. It also ends with this process, however that ends.

    The node finds modules where your program does, and logs to ``NODE.log`` in the log directory. Ctrl-C reaches only
    your program, and not the node. If your program forks, only the original process can stop the node.

    Parameters
    ----------
    config
        A configuration file, a `Config`, or a dict with the sections of such a file. Paths in such a dict are relative
        to the current directory.
    node
        The id of one of its nodes.
    timeout_s
        How long the node may take to start, which includes reading its data.

    Raises
    ------
    ConfigError
        The configuration is invalid, has no such node, or has tcp endpoints without a secret.
    """
    if is_node:
        raise ConfigError(f'put run_node() below if __name__ == "{MAIN}": since each node imports this file')
    settings = _settings(config)
    refuse_discovery(settings.discovery.dns, "run_node")
    known = [each.id for each in settings.nodes]
    if node not in known:
        raise ConfigError(
            f"{settings.path or 'the configuration'}: there is no node {node!r} in it; its nodes are {', '.join(known)}"
        )
    refuse_plain_text(settings)
    return ChildNode(settings, node, timeout_s)


def _settings(config: object) -> Config:
    if isinstance(config, str | os.PathLike):
        return load(Path(config))
    if isinstance(config, Config | Mapping):
        return checked(config)
    raise ConfigError(f"run_node: the configuration must be a path, a Config or a dict, not {type(config).__name__}")


class ChildNode:
    """A node that runs as a child of this process; `run_node` returns it.

    A node that fails is not restarted. The logger ``zraft`` gets the reason at once, and `wait` and `stop` raise it.
    """

    def __init__(self, config: Config, node: NodeId, timeout_s: float, *, resets: bool = False) -> None:
        self.config = with_usable_sockets(config, node)
        """The configuration; a `Client` takes it too."""
        self.id = node
        """The id of the node."""
        self._timeout_s = timeout_s
        self._resets = resets
        self._child: _Child | None = None

    @property
    def pid(self) -> int | None:
        """The id of its process; None unless it runs."""
        return None if self._child is None or self._child.ended.is_set() else self._child.pid

    def start(self) -> None:
        """Start the node, also after it has ended; return when it serves, or raise the error with which it ends."""
        self._await_start(self._spawn())

    def stop(self) -> None:
        """Stop the node cleanly: a leader hands over first. Raise the error with which it has failed, if it has."""
        child = self._child
        if child is None or child.parent != os.getpid():  # A fork leaves the node to its parent.
            return
        limit_ms = self.config.election.timeout_upper_ms + self.config.hooks.stopping_ms
        child.send(signal.SIGTERM)
        try:
            has_ended = child.ended.wait(limit_ms / 1_000 + _STOP_MARGIN_S)
        finally:
            child.kill()  # Also at a second Ctrl-C.
        if not has_ended:
            raise ZraftError(f"{self.id} did not stop in time, and was killed; see {child.log}")
        child.raise_failure()

    def kill(self) -> None:
        """End the node with SIGKILL, as a crash would. That is no failure."""
        if self._child is not None and self._child.parent == os.getpid():
            self._child.kill()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the node ends; return False if it still runs, and raise the error with which it has failed."""
        child = self._child
        if child is not None:
            if not child.ended.wait(timeout_s):
                return False
            child.raise_failure()
        return True

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            self.stop()
        except ZraftError as failure:
            if error is None:
                raise
            error.add_note(str(failure))

    async def __aenter__(self) -> Self:
        child = self._spawn()
        try:
            await asyncio.to_thread(self._await_start, child)
        except BaseException:
            child.kill()
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        await asyncio.to_thread(self.__exit__, kind, error, traceback)

    def _spawn(self) -> _Child:
        if self.pid is not None:
            raise ConfigError(f"{self.id} is already running (pid {self.pid})")
        self._child = _Child(self.config, self.id, self._resets)
        return self._child

    def _await_start(self, child: _Child) -> None:
        try:
            if not child.settled.wait(self._timeout_s):
                raise Unavailable(f"{self.id} has not started within {self._timeout_s:g} s; see {child.log}")
            if not child.is_up:
                child.raise_failure()
                raise Unavailable(f"{self.id} was stopped before it had started")
        except BaseException:
            child.kill()
            raise


class _Child:
    """One process of a node, and the thread that reads its reports and collects it."""

    def __init__(self, config: Config, node: NodeId, resets: bool) -> None:
        self.parent = os.getpid()
        self.log = Path(config.log.directory) / f"{node}.log"
        self.is_up = False
        self.settled = threading.Event()
        """Set when it is up, or has ended."""
        self.ended = threading.Event()
        self._node = node
        self._sent: set[int] = set()
        """The signals that this process has sent it."""
        self._failure: ZraftError | None = None
        reading, writing = os.pipe()
        try:
            order = json.dumps(msgspec.to_builtins(_order(config, node, writing, resets))).encode()
            self._popen = subprocess.Popen(  # noqa: S603
                [sys.executable, "-P", "-u", "-c", _BOOT, "zraft", "node", node],
                env={
                    name: value for name, value in os.environ.items() if name not in ("NOTIFY_SOCKET", "PYTHONOPTIMIZE")
                },
                stdin=subprocess.PIPE,
                pass_fds=(writing,),
                start_new_session=True,  # Ctrl-C reaches only the program, which may need the node in its block.
            )
        except BaseException:
            os.close(reading)
            raise
        finally:
            os.close(writing)
        self.pid = self._popen.pid
        threading.Thread(target=self._watch, args=(order, reading), name=f"zraft node {node}", daemon=True).start()

    def send(self, number: int) -> None:
        """Send it a signal, unless it has ended."""
        if self._popen.poll() is None:
            self._sent.add(number)
            self._popen.send_signal(number)

    def kill(self) -> None:
        """End it now."""
        self.send(signal.SIGKILL)
        self.ended.wait()

    def raise_failure(self) -> None:
        """Raise the error with which it has ended, once."""
        failure = self._failure
        self._failure = None
        if failure is not None:
            raise failure

    def _watch(self, order: bytes, reading: int) -> None:
        """Send the order, read the reports until the child exits, and record its failure; runs in the thread."""
        try:
            assert self._popen.stdin is not None
            with suppress(BrokenPipeError), self._popen.stdin as pipe:  # Its exit code says why.
                pipe.write(order + b"\n")
            report = self._read_reports(reading)
            self._failure = self._failure_of(self._popen.wait(), report)
            if self._failure is not None and self.is_up:
                logging.getLogger("zraft").error("%s", self._failure)
        finally:
            os.close(reading)
            self.ended.set()
            self.settled.set()

    def _read_reports(self, reading: int) -> Report:
        """Return the last report. The pipe may stay open after the node's end, in a fork of either process."""
        data = b""
        while True:
            has_ended = self._popen.poll() is not None
            if is_readable(reading, 0 if has_ended else _LOOK_EVERY_S):
                data += (more := os.read(reading, _READ_BYTES))
                has_ended = not more
            # A report without an error means that the node is up.
            if not self.is_up and data.startswith(msgspec.json.encode(Report())):
                self.is_up = True
                self.settled.set()
            if has_ended:
                # Only complete lines count. Without any, the report is empty.
                return decoding.from_json([b"{}", *data.split(b"\n")[:-1]][-1], Report)

    def _failure_of(self, code: int, report: Report) -> ZraftError | None:
        """Return the error for a child with this exit code and last report; None if it has ended as intended."""
        if report.error:
            kind: type[ZraftError] = getattr(errors, report.error, ZraftError)
            return kind(f"{self._node}: {report.message}")
        if code == 0 and self.is_up and not self._sent:  # As when systemd stops all processes of a service.
            logging.getLogger("zraft").warning("%s was stopped by a signal from outside", self._node)
        # A process that a signal has killed has the negative number of that signal as its code.
        if -code in self._sent or (code == 0 and self.is_up):
            return None
        return ZraftError(f"{self._node} has ended: {describe_exit(code, '')}; see {self.log}")


def _order(config: Config, node: NodeId, reports: int, resets: bool) -> Order:
    spec = getattr(sys.modules[MAIN], "__spec__", None)
    path = [os.path.abspath(each) for each in sys.path if isinstance(each, str)]
    standard = sysconfig.get_path("stdlib")
    # The sort is stable, and False comes first: so the standard library moves to the front.
    first_path = sorted(path, key=lambda each: each not in (standard, os.path.join(standard, "lib-dynload")))
    module = spec.name if spec is not None and spec.name != MAIN else None
    return Order(config, node, os.getpid(), reports, first_path, path, _loaded_modules(config), module, resets)


def _loaded_modules(config: Config) -> dict[str, str | list[str]]:
    """Return where this process has found the modules of the state machines, and the packages above them."""
    found: dict[str, str | list[str]] = {}
    for class_path in config.machines.values():
        # For "a.b.c:Class", the names are "a", "a.b" and "a.b.c".
        for name in accumulate(class_path.partition(":")[0].split("."), "{}.{}".format):
            module = sys.modules.get(name)
            file = getattr(module, "__file__", None)
            if file and os.path.isfile(file):
                found[name] = os.path.abspath(file)
            elif name == MAIN:
                raise ConfigError(
                    f"{class_path}: a node cannot import a class that is in no file; put it into one, and import it"
                )
            elif module is not None and not file:
                found[name] = list(getattr(module, "__path__", ()))
    return found
