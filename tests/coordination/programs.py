"""Runs a user's program in a Python of its own, where it may fork, handle signals or patch the standard library."""

import os
import signal
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import Cluster

BEGINNING = """
import os, signal, sys, threading, time, traceback
from zraft import AsyncClient, Client
from zraft.errors import OutcomeUnknown, Unavailable

CONFIG = ".zraft/cluster.yaml"

def raises(kind, call, *arguments):
    try:
        call(*arguments)
    except kind as error:
        return str(error)
    raise AssertionError(f"{call} has not raised {kind}")

def in_child(function):
    if not (pid := os.fork()):
        try:
            function()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
"""


@contextmanager
def start(app: Cluster, text: str, *, first: str = "") -> Iterator[subprocess.Popen[str]]:
    """Start a program, with the names of `BEGINNING`; `first` comes even before that. Kill what is left after the block."""
    file = app.place / "program.py"
    file.write_text(first + BEGINNING + textwrap.dedent(text))
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [
        sys.executable,
        "-W",
        "ignore::DeprecationWarning",
        str(file),
    ]  # Python warns of a fork with threads.
    with subprocess.Popen(command, cwd=app.place, env=app.environment, text=True, process_group=0, **pipes) as program:
        try:
            yield program
        finally:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)


def run(app: Cluster, text: str, *, first: str = "") -> str:
    """Run a program, which must succeed and keep its standard error empty; return what it prints."""
    with start(app, text, first=first) as program:
        output, errors = program.communicate(timeout=PATIENCE_S)
    assert (program.returncode, errors) == (0, ""), errors
    return output
