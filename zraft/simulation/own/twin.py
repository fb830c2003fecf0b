"""A *twin*: a child process that runs a user's state machine with a given clock, random numbers and hashes.

The simulator sends it tasks (`Draw` or `Play`), and gets a `Done` for each. Each task runs in a fork of the twin. So it
begins as a node does after its start: nothing of an earlier task is left in a class attribute or a module.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from multiprocessing.connection import Connection, Pipe  # noqa: TID251 - no real node runs here
from random import Random
from typing import NoReturn, Self

import msgspec

from zraft.errors import ConfigError
from zraft.machines.digest import digest_of
from zraft.machines.machine import Applied, StateMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user import chunks
from zraft.machines.user.tracebacks import locate_error
from zraft.machines.user.versions import schema_of
from zraft.raft.types import FEATURE_LEVEL, Membership
from zraft.simulation.machines import USER_MACHINE, create_own_machine
from zraft.simulation.own.calls import calls_of
from zraft.simulation.own.circumstances import Circumstances, set_clock, set_randomness
from zraft.simulation.own.memory import memory_of
from zraft.simulation.own.steps import Ending, Outcome, Step, perform
from zraft.simulation.timeline import chance, log_uniform
from zraft.text import one_line

STEPS = (150, 600)
"""The least and the most steps that are drawn."""
_NODES = ("n1", "n2", "n3")
_SESSIONS = 3


class Draw(msgspec.Struct, tag=True):
    """The task to draw random steps. Later steps reuse values from the answers to earlier ones."""

    seed: int


class Play(msgspec.Struct, tag=True):
    """The task to carry out given steps."""

    steps: list[Step]
    snapshot: list[bytes] | None = None
    """The snapshot to restore first."""
    keep: list[int] = []
    """The numbers of steps after which a snapshot is kept for `Done.snapshots`."""
    is_second: bool = False
    """Whether another object of the class has carried out the steps before, in the same process."""


class Done(msgspec.Struct):
    """The result of a task, as far as it got."""

    steps: list[Step] = []
    """The steps that were drawn."""
    outcomes: list[Outcome] = []
    states: list[bytes] = []
    """The digest of the snapshot before the first step, and after each."""
    snapshots: dict[int, list[bytes]] = {}
    """The snapshots that `Play.keep` has asked for, by the number of steps before each."""
    memory: dict[str, str] = {}
    """The variables at the end."""
    trouble: str = ""
    """Why the task ended early; empty if it did not."""


class Twin:
    """The simulator's handle on a twin process; a context manager.

    `path` is ``pkg.mod:Class`` of the machine. `circumstances` is what the process sees of clocks, random
    numbers and hashes.
    """

    def __init__(self, path: str, circumstances: Circumstances) -> None:
        self._connection, theirs = Pipe()
        variables = {
            "PYTHONHASHSEED": str(circumstances.hashes),
            "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        }
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603
                [sys.executable, "-P", "-m", __name__],
                env=os.environ | variables,
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        self._connection.send_bytes(msgspec.msgpack.encode((path, circumstances)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()
        self._process.kill()
        self._process.wait()

    def do(self, job: Draw | Play) -> Done:
        """Have the process carry out a task, and return the result."""
        try:
            self._connection.send_bytes(msgspec.msgpack.encode(job))
            return msgspec.msgpack.decode(self._connection.recv_bytes(), type=Done)
        except EOFError, ConnectionError:
            return Done(trouble=f"the process that runs the class has ended, with status {self._process.wait()}")


# -- the process -------------------------------------------------------------------------------------------------------


def _serve(connection: Connection) -> None:
    """Run the twin's main loop: set the circumstances, import the class, and fork for each task."""
    path, circumstances = msgspec.msgpack.decode(connection.recv_bytes(), type=tuple[str, Circumstances])
    set_clock(circumstances.clock)
    set_randomness(circumstances.randomness)
    with suppress(ConfigError):  # Each task reports it.
        create_own_machine(path)  # For the import.
    decode = msgspec.msgpack.Decoder(Draw | Play).decode
    while True:
        job = decode(connection.recv_bytes())
        if not (child_pid := os.fork()):  # noqa: TID251 - a program of its own
            set_randomness(circumstances.randomness)  # Again, because a fork seeds `random` from the system.
            _answer(connection, path, job)
        if status := os.waitstatus_to_exitcode(os.waitpid(child_pid, 0)[1]):
            sys.exit(abs(status))


def _answer(connection: Connection, path: str, job: Draw | Play) -> NoReturn:
    """Carry out a task in the forked process, send the result, and exit."""
    try:
        connection.send_bytes(msgspec.msgpack.encode(_carry_out(path, job)))
        os._exit(0)
    finally:
        os._exit(1)


def _carry_out(path: str, job: Draw | Play) -> Done:
    done = Done()
    try:
        if isinstance(job, Draw):
            _draw(path, job, done)
        else:
            _play(path, job, done)
    except chunks.SnapshotFailed as failure:
        done.trouble = f"snapshot() fails: {failure.why}"
    except chunks.RestoreFailed as failure:
        done.trouble = f"restore() fails: {failure.why}"
    except BaseException as error:  # noqa: BLE001 - the simulator reports it
        done.trouble = one_line(str(error)) if isinstance(error, ConfigError) else locate_error(error)
    return done


def _draw(path: str, job: Draw, done: Done) -> None:
    """Draw steps into `done`. They are also carried out, so that later steps can use values from the answers."""
    random = Random(job.seed)  # noqa: S311 - not for cryptography
    machine = create_own_machine(path)
    calls = calls_of(create_own_machine(path))
    count = random.randint(*STEPS)
    for at in _places(random, schema_of(machine).version):
        steps = [Step(each, at) for each in calls.commands(random)]
        if chance(random, 0.5):
            steps += [Step(each, at, is_command=False) for each in calls.queries(random) or [b""]]
        for step in steps:
            if (outcome := perform(machine, step)).ending is Ending.ACCEPTED:
                calls.learn(step.request, outcome.answer)
        done.steps += steps
        if len(done.steps) >= count:
            return


def _places(random: Random, version: int) -> Iterator[Applied]:
    """Yield places in a log, with a few clients, pauses of up to an hour, and some elections."""
    at = Applied(_SESSIONS, 1, 0, 0, _NODES[0], Membership(_NODES), FEATURE_LEVEL, version=version)
    pause_max_ms = log_uniform(random, 100, 3_600_000)
    while True:
        if chance(random, 0.02):
            at = msgspec.structs.replace(at, term=at.term + 1, leader=random.choice(_NODES))
        time_ms = at.time_ms + int(log_uniform(random, 1, pause_max_ms))
        at = msgspec.structs.replace(at, index=at.index + 1, time_ms=time_ms, session=random.randint(1, _SESSIONS))
        yield at


def _play(path: str, job: Play, done: Done) -> None:
    """Carry out the steps of `job`, and record each outcome and state in `done`."""
    if job.is_second:
        first = create_own_machine(path)
        for step in job.steps:
            perform(first, step)
    machine = create_own_machine(path)
    if isinstance(machine, Adapter):
        machine.refuses_doubts = True
    if job.snapshot is not None:
        chunks.restore(USER_MACHINE, machine, job.snapshot)
    _note_state(machine, job, done)
    for step in job.steps:
        done.outcomes.append(perform(machine, step))
        _note_state(machine, job, done)
    done.memory = memory_of(machine)


def _note_state(machine: StateMachine, job: Play, done: Done) -> None:
    """Add the digest of the machine's snapshot to `done`, and the snapshot itself if it was asked for."""
    snapshot = list(chunks.chunks_of(USER_MACHINE, machine))
    done.states.append(digest_of(snapshot))
    if len(done.outcomes) in job.keep:
        done.snapshots[len(done.outcomes)] = snapshot


if __name__ == "__main__":
    _serve(Connection(os.dup(sys.stdin.fileno())))
