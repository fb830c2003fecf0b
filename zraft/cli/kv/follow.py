"""``zraft kv watch``: prints each change of some keys, and runs a command for it."""

import json
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from shutil import which
from typing import Any, NamedTuple

from zraft.cli.common.watch_command import RETRY_LOWER_MS, RETRY_UPPER_MS, now_ms
from zraft.client.watches import Watch
from zraft.errors import ConfigError
from zraft.hooks.running.command_runner import Result, Runner
from zraft.machines.kv.commands import Change, printable, printable_word
from zraft.system.execute import NOT_RUNNABLE
lazy from zraft.job.checking.start_check import start_error


class _Failure(NamedTuple):
    """A change whose last run has failed."""

    change: Change
    at_ms: float
    pause_ms: int

    @property
    def due_ms(self) -> float:
        """When the command runs again."""
        return self.at_ms + self.pause_ms


def print_each(watch: Watch, shown: Callable[[Change], dict[str, Any]] | None) -> None:
    """Print every change until Ctrl-C, one to a line.

    `shown` turns a change into an object to print as JSON; None prints text.
    """
    for change in watch:
        print(line_of(change) if shown is None else json.dumps(shown(change)), flush=True)


def run_for_each(watch: Watch, command: Sequence[str], *, puts: bool = True, deletes: bool = True) -> None:
    """Run the command for each change of the wanted kinds, one run at a time, and retry the runs that fail.

    Raise `ConfigError` if the command is wrong: it cannot be run, and never could since the watch began. Otherwise it
    may be missing only for a moment, as during a deployment.
    """
    was_runnable = _is_runnable(command[0])
    failures: dict[bytes, _Failure] = {}
    runner = None
    with ExitStack() as stack:
        for change in _changes_and_retries(watch, failures):
            earlier = failures.pop(change.entry.key, None)
            if not (deletes if change.removed else puts):
                continue
            # One runner, with its guard process, serves many runs. It is replaced when it cannot take another.
            try:
                if runner is None or not runner.is_ready:
                    stack.close()
                    runner = None
                    runner = stack.enter_context(closing(Runner(command, has_input=False)))
            except OSError as error:
                result = Result("failed", NOT_RUNNABLE, error.strerror or str(error))
            else:
                result = _run(runner, change)
            if result.is_unrunnable and not was_runnable:
                raise ConfigError(f"{command[0]}: {result.failure}")
            was_runnable = was_runnable or result.how != "failed"
            if result.failure:
                pause_ms = RETRY_LOWER_MS
                if earlier is not None and earlier.change is change:
                    pause_ms = min(2 * earlier.pause_ms, RETRY_UPPER_MS)
                failures[change.entry.key] = _Failure(change, now_ms(), pause_ms)
                run = f"{command[0]} for revision {change.entry.mod_revision}"
                print(f"zraft: {run}: {result.failure}; retry in {pause_ms / 1_000:g} s", file=sys.stderr, flush=True)


def line_of(change: Change) -> str:
    """Return a change as a line of text: revision, what happened, key and value."""
    entry = change.entry
    if change.removed:
        return f"{entry.mod_revision} delete {printable_word(entry.key)}"
    return f"{entry.mod_revision} put {printable_word(entry.key)} {printable(entry.value)}"


def variables_of(change: Change) -> dict[str, str | bytes]:
    """Return the environment variables that describe a change to the command.

    A variable cannot hold a NUL, so a key with one is escaped. A key that looks like such an escaped key is escaped
    too.
    """
    key = change.entry.key
    return {
        "ZRAFT_CHANGE": "delete" if change.removed else "put",
        "ZRAFT_KEY": printable(key).encode() if b"\0" in key or rb"\x00" in key else key,
        "ZRAFT_REVISION": str(change.entry.mod_revision),
    }


def _changes_and_retries(watch: Watch, failures: dict[bytes, _Failure]) -> Iterator[Change]:
    """Yield each change, and again those of `failures` when they are due. The caller updates `failures`.

    New changes go first. So that they cannot put a retry off for ever, one that has waited for the longest pause takes
    turns with them.
    """
    while True:
        failure = min(failures.values(), key=lambda each: each.due_ms, default=None)
        change = watch.take(None if failure is None else max(0, failure.due_ms - now_ms()) / 1_000)
        if change is not None:
            yield change
            failure = next(iter(failures.values()), None)  # The oldest one.
            if failure is not None and now_ms() >= failure.at_ms + RETRY_UPPER_MS:
                yield failure.change
        elif failure is None or watch.is_closed:
            return
        else:
            yield failure.change


def _is_runnable(program: str) -> bool:
    path = which(program)
    return path is not None and start_error(path, through_shell=True) is None


def _run(runner: Runner, change: Change) -> Result:
    with _unwinding_at_signals():
        try:
            runner.begin(variables_of(change), change.entry.value)
            return runner.wait()
        except KeyboardInterrupt:
            runner.close()
            raise


@contextmanager
def _unwinding_at_signals() -> Iterator[None]:
    """Have SIGTERM and SIGHUP raise `KeyboardInterrupt` in the block, so that it can clean up.

    The signal is raised again after the block, and then ends this process. An ignored signal stays ignored.
    """

    def unwind(number: int, _frame: object) -> None:
        at_exit.callback(signal.raise_signal, number)
        raise KeyboardInterrupt

    # The inner stack restores the default handlers first, so the signal that the outer one raises ends the process.
    with ExitStack() as at_exit, ExitStack() as handlers:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is signal.SIG_DFL:
                old_handler = signal.signal(number, unwind)
                handlers.callback(signal.signal, number, old_handler)
        yield
