"""Starts hooks and keepers without waiting for them.

`subprocess` waits until the new program runs, which may take long on a stalled disk. Here the parent continues at once.
A pipe tells it the result for a hook: the pipe closes when the program runs, or contains a message if it could not be
started. A keeper has no such pipe; if it cannot run, it exits.
"""

import errno
import fcntl
import json
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, NoReturn

from zraft.hooks.guard.protocol import HOLDER_CHANNEL
from zraft.system import family, links
from zraft.system.execute import NOT_FOUND, NOT_RUNNABLE, TRANSIENT_ERRORS, become_user
from zraft.system.parent import die_with_parent

NOT_NOW = 75
"""The exit code for a hook that could not be started because of a transient error."""
KEEPER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "keeper.py")
LOCK_FD = 3
"""Descriptor of the guard's locked file in a keeper. The lock is held until both have exited."""
_TETHER_FD = 50
"""The lowest descriptor for the pipe that detects leftover processes. Shell scripts use those up to 9 themselves."""


class Spawned(NamedTuple):
    """A process that becomes a hook, and the reading ends of its pipes, all non-blocking."""

    pid: int
    stdout: int
    stderr: int
    failure: int
    """A pipe that closes when the hook runs, or cannot. See `read_start` for its data."""
    tether: int | None = None
    """Where descendants cannot be found: a pipe that they inherit, so that it stays open while one is left."""
    channel: int | None = None
    """The pipe for the reports of a hook that holds floating IPs."""


class SpawnedKeeper(NamedTuple):
    """A process that becomes a keeper, and the guard's ends of its pipes, both non-blocking."""

    pid: int
    orders: int
    reports: int


def spawn(order: dict[str, Any]) -> Spawned:
    """Start the hook of a `run` order in its own session; raises OSError if no process can be created."""
    names = ["stdout", "stderr", "failure"]
    if family.knows_only_groups():
        names.append("tether")
    if HOLDER_CHANNEL in order["env"]:
        names.append("channel")
    pipes = _pipes(len(names))
    # The child gets the writing end of each pipe, and this process keeps the reading end.
    its_ends = {name: writing for name, (_, writing) in zip(names, pipes, strict=True)}
    pid = _fork(pipes, lambda keeper: _become_script(order, keeper, its_ends))
    _close(*its_ends.values())
    family.follow(-pid)  # The negative pid is the process group that the hook will lead.
    return Spawned(pid, **{name: _unblocked(reading) for name, (reading, _) in zip(names, pipes, strict=True)})


def spawn_keeper(lock: int) -> SpawnedKeeper:
    """Start a keeper that shares the locked file `lock`; raises OSError if no process can be created."""
    pipes = _pipes(2)
    (its_orders, orders), (reports, its_reports) = pipes
    pid = _fork(pipes, lambda guard: _become_keeper(its_orders, its_reports, lock))
    _close(its_orders, its_reports)
    return SpawnedKeeper(pid, _unblocked(orders), _unblocked(reports))


def _pipes(count: int) -> list[tuple[int, int]]:
    pipes: list[tuple[int, int]] = []
    try:
        for _ in range(count):
            pipes.append(os.pipe())
    except OSError:
        _close(*(end for pipe in pipes for end in pipe))
        raise
    return pipes


def _unblocked(descriptor: int) -> int:
    os.set_blocking(descriptor, False)
    return descriptor


def _close(*descriptors: int) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


def _fork(pipes: list[tuple[int, int]], become: Callable[[int], NoReturn]) -> int:
    """Fork a child that calls `become` with the process id of the parent; return the process id of the child."""
    parent = os.getpid()
    # A signal that arrives between fork and exec must be handled by the new program, so signals are blocked until then.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        pid = os.fork()  # noqa: TID251 - the child execs the hook
        if pid == 0:
            become(parent)
    except OSError:
        _close(*(end for pipe in pipes for end in pipe))
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    family.follow(pid)
    return pid


def _forget_signals() -> None:
    """Give all signals their default actions in a forked child."""
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)


def _become_script(order: dict[str, Any], keeper: int, pipes: dict[str, int]) -> NoReturn:
    """Replace this forked child by the hook. All other descriptors close on exec (PEP 446).

    If a step fails, the child writes ``<exit code> <message>`` to the pipe ``failure``, and exits. The variable `what`
    always has the beginning of that message for the current step.
    """
    failure = pipes["failure"]
    code = NOT_RUNNABLE
    what = "cannot start"
    try:
        os.setsid()
        os.setpriority(os.PRIO_PROCESS, 0, order["nice"])  # The keeper itself may have a higher priority.
        _open_to_any_user(pipes["stdout"], pipes["stderr"])
        if order["user"] is not None:
            what = f"cannot become user {order['user']['uid']}"
            become_user(**order["user"])
        what = "cannot start"
        die_with_parent(keeper, execs=True)  # After the change of user, which resets this setting.
        _forget_signals()
        os.dup2(pipes["stdout"], 1)  # Descriptor 0 comes from the keeper, and is /dev/null.
        os.dup2(pipes["stderr"], 2)
        if "tether" in pipes:
            fcntl.fcntl(pipes["tether"], fcntl.F_DUPFD, _TETHER_FD)  # The copy stays open on exec.
        if "channel" in pipes:
            os.set_inheritable(pipes["channel"], True)
            order["env"][HOLDER_CHANNEL] = str(pipes["channel"])
        what = order["cwd"]
        # Resolve symbolic links such as "current" now, so that a deployment cannot switch them under the run.
        snapshot = _snapshot_for(order["env"])
        asked = order["env"].pop(links.NAME_RELEASE, "")
        release = links.release_name(what, *json.loads(asked)) if asked else ""
        if snapshot or release:
            os.write(failure, f"{snapshot}\0{release}\0".encode())
        start = links.pinned(what, order["argv"], order["env"], snapshot)
        os.chdir(start.cwd)
        what = order["argv"][0]
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.execve(start.argv[0], start.argv, start.env)  # noqa: S606 - executed, never passed to a shell
    except OSError as error:
        missing = error.errno in (errno.ENOENT, errno.ENOTDIR)
        code = NOT_FOUND if missing and what == order["argv"][0] else NOT_RUNNABLE
        code = NOT_NOW if error.errno in TRANSIENT_ERRORS else code
        hint = " (it, or the interpreter in its first line)" if code == NOT_FOUND else ""
        os.write(failure, f"{code} {what}: {error.strerror}{hint}".encode("utf-8", "replace"))
    except (ValueError, OverflowError) as error:
        os.write(failure, f"{code} {what}: {error}".encode("utf-8", "replace"))
    finally:
        # Reached only if exec failed. This copy of the keeper must not continue.
        os._exit(code)


def _open_to_any_user(*pipes: int) -> None:
    """Let the hook open its output by a name such as ``/dev/stderr``, also after a change of user.

    Linux checks the mode of the pipe for that. Other users gain nothing, because the only way to the pipe is
    ``/proc/PID/fd``, which is closed to them. A new owner would need CAP_CHOWN, and would not cover a later change of
    user, as behind floating IPs.
    """
    for pipe in pipes:
        with suppress(OSError):  # On macOS and the BSDs, a pipe has no mode, and needs none.
            os.fchmod(pipe, 0o666)


def _snapshot_for(env: dict[str, str]) -> str:
    """Return the links that this run follows: it takes a snapshot, or has got that of the run which it undoes."""
    if links.TAKE_SNAPSHOT in env:
        snapshot = links.take_snapshot(json.loads(env.pop(links.TAKE_SNAPSHOT)))
    else:
        snapshot, gone = links.without_gone(env.pop(links.SNAPSHOT, ""))
        for link, target in gone.items():
            os.write(2, os.fsencode(f"zraft: the release {target} is gone, so this cleanup follows the link {link}\n"))
    if snapshot:
        env[links.SNAPSHOT] = snapshot  # For the holder of floating IPs, which starts the command itself.
    return snapshot


def read_start(data: bytes) -> tuple[str, str, bytes]:
    """Split the data of `Spawned.failure`: the run's snapshot of links, its release, and ``<exit code> <message>``.

    Each may be empty. There is a message only if the hook could not be started.
    """
    facts, _, failure = data.rpartition(b"\0")
    snapshot, _, release = facts.decode().partition("\0")
    return snapshot, release, failure


def _become_keeper(orders: int, reports: int, lock: int) -> NoReturn:
    """Replace this forked child of the guard by a keeper; exits without a message if that fails."""
    try:
        os.setsid()
        _forget_signals()
        os.dup2(orders, 0)
        os.dup2(reports, 1)
        if lock == LOCK_FD:
            os.set_inheritable(LOCK_FD, True)
        else:
            os.dup2(lock, LOCK_FD)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.execve(sys.executable, [sys.executable, "-S", "-E", "-s", KEEPER], os.environ)  # noqa: S606
    finally:
        os._exit(NOT_RUNNABLE)
