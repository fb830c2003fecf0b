"""Runs short commands of zraft inside the test's process, since the start of Python costs ten times as much as they do.

`run_zraft` decides for each command line. It gives the command the directory, the variables and the standard streams
that a process would get. Everything else gets a real process: a command that starts programs, imports a user's code
or runs until a signal, and the code of another checkout. ``pytest --real-commands`` gives all commands a process.

A `Resident` does the same for a host in other namespaces, with one process that stays there.
"""

import gc
import io
import json
import logging
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, chdir, contextmanager
from pathlib import Path
from typing import IO
from unittest import mock

from tests.support.sandbox import MARK, ROOT, ZRAFT
from zraft.cli import main
from zraft.cli.common import target
from zraft.wire import addressing, handshakes, names, split_brain

SHORT = (
    *("status", "verify", "health", "leader", "leaders", "elections", "events", "locks", "config show"),
    *(f"cluster {verb}" for verb in ["status", "logs", "stop", "start", "restart", "kill", "pause", "resume"]),
    *(f"cluster {verb}" for verb in ["partition", "isolate", "heal", "add", "remove", "down"]),
    *(f"member {verb}" for verb in ["list", "add", "drain", "undrain", "remove", "promote", "replace", "move"]),
    *(f"kv {verb}" for verb in ["put", "increment", "get", "delete", "list", "export", "import", "txn", "compact"]),
    *(f"lease {verb}" for verb in ["grant", "revoke", "show", "list"]),
    *(f"hooks {verb}" for verb in ["history", "restart", "pause", "resume"]),
    *(f"key {verb}" for verb in ["create", "list", "revoke"]),
    *(f"token {verb}" for verb in ["create", "list", "revoke"]),
    *("secret create", "snapshot save", "snapshot inspect", "log show", "log verify", "escort move", "escort history"),
    "catalog",
)
"""The commands that need no process of their own. `test_short_commands.py` runs each of them in one."""
_NOT_SHORT = {"--", "--watch", "--follow", "-f"}
_READ_AT_START = ("PYTHON", "LANG", "LC_", "LD_", "TZ", "ZRAFT_DISCOVERY")
"""How the variables begin that a process reads only once."""
_EMULATED = ("PYTHONPATH", "PYTHONUNBUFFERED", MARK)

uses_processes = False
"""Set by ``--real-commands``."""


def run_zraft(
    words: Sequence[str | Path],
    *,
    cwd: Path,
    env: Mapping[str, str],
    given: bytes = b"",
    is_merged: bool = False,
    command: Sequence[str] = ZRAFT,
    timeout_s: float = 90,
) -> subprocess.CompletedProcess[bytes]:
    """Run `zraft WORDS` with `given` as its input. With `is_merged`, its errors go into its output.

    `command` is what stands for ``zraft``, and `timeout_s` is the limit of a real process.
    """
    words = [*map(str, words)]
    if [*command] == ZRAFT and is_short(words, env) and threading.current_thread() is threading.main_thread():
        return _run_here(words, cwd, env, given, is_merged)
    streams = {"input": given} if given else {"stdin": subprocess.DEVNULL}
    streams |= {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT if is_merged else subprocess.PIPE}
    return subprocess.run([*command, *words], cwd=cwd, env=env, timeout=timeout_s, check=False, **streams)


def as_text(done: subprocess.CompletedProcess[bytes]) -> subprocess.CompletedProcess[str]:
    """Return a result with its output decoded."""
    return subprocess.CompletedProcess(done.args, done.returncode, done.stdout.decode(), done.stderr.decode())


def is_short(words: Sequence[str], env: Mapping[str, str]) -> bool:
    """Return whether a command does the same in a Python that is running already."""
    if uses_processes or env.get("PYTHONPATH") != str(ROOT) or _NOT_SHORT & {*words}:
        return False
    changed = {name for name, _ in env.items() ^ os.environ.items()} - {*_EMULATED}
    if any(name.startswith(_READ_AT_START) for name in changed):
        return False
    return " ".join(words[:1]) in SHORT or " ".join(words[:2]) in SHORT


def _run_here(
    words: list[str], cwd: Path, env: Mapping[str, str], given: bytes, is_merged: bool
) -> subprocess.CompletedProcess[bytes]:
    with tempfile.TemporaryFile() as stdin, tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
        stdin.write(given)
        stdin.seek(0)
        with (
            chdir(cwd),
            _variables(env),
            _streams(stdin, stdout, stdout if is_merged else stderr),
            _without_memories(),
            _warnings_on_stderr(),
        ):
            code = main.run_line(words)
        gc.collect(1)  # The end of a process would close the sockets that the command has left.
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(words, code, stdout.read(), stderr.read())


@contextmanager
def _variables(env: Mapping[str, str]) -> Iterator[None]:
    """Change only the variables that differ, since other threads go on reading the rest."""

    def change_to(wanted: Mapping[str, str]) -> None:
        for name in os.environ.keys() - wanted.keys():
            del os.environ[name]
        os.environ.update(wanted.items() - os.environ.items())

    before = dict(os.environ)
    change_to(env)
    try:
        yield
    finally:
        change_to(before)


@contextmanager
def _streams(stdin: IO[bytes], stdout: IO[bytes], stderr: IO[bytes]) -> Iterator[None]:
    """Put these files behind the standard descriptors, with the objects that Python makes for them at its start."""
    with ExitStack() as undo:
        for number, (name, file) in enumerate({"stdin": stdin, "stdout": stdout, "stderr": stderr}.items()):
            saved = os.dup(number)
            undo.callback(os.close, saved)
            undo.callback(os.dup2, saved, number)
            os.dup2(file.fileno(), number)
            below = open(number, "wb" if number else "rb", closefd=False)  # noqa: SIM115 - has nothing to close
            stream = io.TextIOWrapper(below, "utf-8", write_through="PYTHONUNBUFFERED" in os.environ)
            undo.enter_context(mock.patch.multiple(sys, **{name: stream, f"__{name}__": stream}))
        yield


@contextmanager
def _without_memories() -> Iterator[None]:
    """Hide what this process has learnt of nodes and names. A command ends with notes on those, and warns only once."""
    with ExitStack() as undo:
        for memory in (addressing.misled, handshakes.troubles, names._hosts, names.finders, names.shortcuts):
            undo.enter_context(mock.patch.dict(memory, clear=True))
        undo.enter_context(mock.patch.object(split_brain, "_noted", []))
        target._warn_once.cache_clear()
        yield


@contextmanager
def _warnings_on_stderr() -> Iterator[None]:
    """Print the warnings of the command's client, as `logging` does in a program without handlers. pytest has some."""
    others = {thread.ident for thread in threading.enumerate()} - {threading.get_ident()}
    handler = logging.StreamHandler()
    handler.setLevel(logging.WARNING)
    handler.addFilter(lambda record: record.thread not in others and not _has_own_handler(record.name))
    logging.getLogger("zraft").addHandler(handler)
    try:
        yield
    finally:
        logging.getLogger("zraft").removeHandler(handler)


def _has_own_handler(name: str) -> bool:
    """Return whether a logger below ``zraft`` takes the records of this name, as the `NullHandler` of the client does."""
    return "." in name and (bool(logging.getLogger(name).handlers) or _has_own_handler(name.rpartition(".")[0]))


class Resident:
    """A Python that stays on another host, and runs the short commands there. It starts at the first one.

    `entry` is the command that leads to that host, such as ``nsenter --target=PID --net``.
    """

    def __init__(self, entry: Sequence[str], cwd: Path) -> None:
        self._entry = entry
        self._cwd = cwd
        self._lock = threading.Lock()
        self._process: subprocess.Popen[str] | None = None

    def run(self, words: list[str], env: Mapping[str, str], given: bytes) -> subprocess.CompletedProcess[bytes]:
        """Run a command of which `is_short` is true; its errors go into its output."""
        with self._lock:
            if self._process is None or self._process.poll() is not None:  # It ends with the power of its host.
                self.close()
                self._process = subprocess.Popen(
                    [*self._entry, sys.executable, "-m", __name__],
                    cwd=self._cwd,
                    env={name: value for name, value in env.items() if name != MARK},  # It is no leftover of a test.
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            print(json.dumps([words, dict(env), given.decode("latin-1")]), file=self._process.stdin, flush=True)
            answer = self._process.stdout.readline()
        assert answer, f"the Python of the host has ended during {words}"
        code, output = json.loads(answer)
        return subprocess.CompletedProcess(words, code, output.encode("latin-1"), b"")

    def close(self) -> None:
        """End the process, if there is one."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
        self._process = None


def _serve() -> None:
    """Run the commands of a `Resident`, until standard input ends."""
    for line in sys.stdin:
        words, env, given = json.loads(line)
        done = _run_here(words, Path.cwd(), env, given.encode("latin-1"), is_merged=True)
        print(json.dumps([done.returncode, done.stdout.decode("latin-1")]), flush=True)


if __name__ == "__main__":
    _serve()
