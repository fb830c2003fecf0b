"""``zraft kv watch``: prints each change of some keys, and runs a command for it."""

import json
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from zraft.client.watches import Watch
from zraft.errors import ConfigError
from zraft.hooks.running.command_runner import Result, Runner
from zraft.machines.kv.commands import Change, printable, printable_word


def follow(watch: Watch, command: Sequence[str], shown: Callable[[Change], dict[str, Any]] | None) -> None:
    """Print every change until Ctrl-C, one to a line; with `command`, run that for each instead.

    `shown` turns a change into an object to print as JSON; None prints text.
    """
    if command:
        _run_for_each(watch, command)
        return
    for change in watch:
        print(line_of(change) if shown is None else json.dumps(shown(change)), flush=True)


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


def _run_for_each(watch: Watch, command: Sequence[str]) -> None:
    """Run the command for each change, and wait for it: the next one comes after it."""
    runner = None
    with ExitStack() as stack:
        for change in watch:
            # One runner, with its guard process, serves many runs. It is replaced when it cannot take another.
            if runner is None or not runner.is_ready:
                stack.close()
                runner = stack.enter_context(closing(_runner(command)))
            result = _run(runner, change)
            revision = change.entry.mod_revision
            if result.how == "failed":  # The command could not be started at all.
                raise ConfigError(f"{command[0]}: {result.failure}")
            if result.failure:
                print(f"zraft: {command[0]} for revision {revision}: {result.failure}", file=sys.stderr, flush=True)


def _runner(command: Sequence[str]) -> Runner:
    try:
        return Runner(command, has_input=False)
    except OSError as error:
        raise ConfigError(f"{command[0]}: cannot be run: {error.strerror}") from error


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
