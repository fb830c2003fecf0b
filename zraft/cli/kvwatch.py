"""``zraft kv watch``: prints each change of some keys, and runs a command for it."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from typing import Any

from zraft.client.watches import Watch
from zraft.errors import ConfigError
from zraft.hooks.runner import Runner
from zraft.machines.kv.commands import Change, printable, printable_word


def follow(watch: Watch, command: Sequence[str], shown: Callable[[Change], dict[str, Any]] | None) -> None:
    """Print every change until Ctrl-C, one to a line; with `command`, run that for each instead.

    Parameters
    ----------
    watch
        The changes.
    command
        A program and its arguments; empty for none.
    shown
        Turns a change into an object, to print JSON; None for text.
    """
    for change in watch:
        if command:
            _run(command, change)
        else:
            print(line_of(change) if shown is None else json.dumps(shown(change)), flush=True)


def line_of(change: Change) -> str:
    """Return a change as a line of text: revision, what happened, key and value."""
    entry = change.entry
    if change.removed:
        return f"{entry.mod_revision} delete {printable_word(entry.key)}"
    return f"{entry.mod_revision} put {printable_word(entry.key)} {printable(entry.value)}"


def _unwind_at_signals(stack: ExitStack) -> None:
    """Have SIGTERM and SIGHUP unwind a stack, as Ctrl-C does, before they end this process. Ignored ones stay so."""
    last = stack.enter_context(ExitStack())

    def unwind(number: int, _frame: object) -> None:
        last.callback(signal.raise_signal, number)
        raise KeyboardInterrupt

    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:
            stack.callback(signal.signal, number, signal.signal(number, unwind))


def _run(command: Sequence[str], change: Change) -> None:
    """Run the command for one change, and wait for it: the next one comes after it."""
    entry = change.entry
    variables = {
        "ZRAFT_CHANGE": "delete" if change.removed else "put",
        "ZRAFT_KEY": os.fsdecode(entry.key) if b"\0" not in entry.key else printable(entry.key),
        "ZRAFT_REVISION": str(entry.mod_revision),
    }
    try:
        with ExitStack() as stack:
            _unwind_at_signals(stack)
            runner = stack.enter_context(closing(Runner(command, variables, stdin=subprocess.PIPE)))
            runner.begin()
            result = runner.wait(entry.value)
    except OSError as error:
        raise ConfigError(f"{command[0]}: cannot be run: {error.strerror}") from error
    if result.how == "failed":
        raise ConfigError(f"{command[0]}: {result.failure}")
    if result.failure:
        print(f"zraft: {command[0]} for revision {entry.mod_revision}: {result.failure}", file=sys.stderr, flush=True)
