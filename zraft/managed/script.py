"""The program ``zraft-managed``.

* ``run MANAGER:NAME`` is the job. It starts the service, lasts as long as that does, and has the manager stop it at
  SIGTERM. So the service gets the stop grace at a planned stop, and the grace period after a fault.
* ``kill MANAGER:NAME`` is the follower hook. It kills what is left, and exits with 0 once the manager says that the
  service is down.
* ``check MANAGER:NAME NODE...`` says why the service of one of these nodes cannot be the job.
"""

import os
import select
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from math import inf

from zraft.managed.command_line import split
from zraft.managed.service import ManagerError, Phase, Service, State
lazy from zraft.managed.docker import Container
lazy from zraft.managed.supervisord import Program
lazy from zraft.managed.systemd import Unit

LOOK_S = 0.1
"""How often the main process is looked for, and how often the manager is asked while the service changes."""
ASK_S = 2.0
"""How often the manager is asked while the main process lives."""
FIRST_LOOK_S = 0.005
"""The first pause after the request to stop. Pauses grow from there, since most services stop at once."""
KILL_LOOK_S = 0.02
KILL_AGAIN_S = 1.0
"""How long the manager's own cleanup after a kill may take, before its processes are killed too."""
RESTARTS_MAX = 3
RESTARTS_WITHIN_S = 60
"""That many restarts by the manager within this time are a failure."""


def service_of(text: str, node: str) -> Service:
    """Return the service of a node. Only the module of its manager is loaded."""
    manager, name = split(text, node)
    if manager == "systemd":
        return Unit(name)
    return Container(name) if manager == "docker" else Program(name)


class Run:
    """One run of the job. `is_told_to_stop` waits some seconds for the stop signal, and returns whether it has come."""

    def __init__(self, service: Service, is_told_to_stop: Callable[[float], bool]) -> None:
        self._service = service
        self._is_told_to_stop = is_told_to_stop
        self._pid = 0
        """The main process that was last seen."""
        self._start = ""
        self._complaint = ""
        self._restarted_at: deque[float] = deque(maxlen=RESTARTS_MAX)

    def watch(self) -> str:
        """Start the service, and wait for the stop signal; return how the service has failed, if it has before."""
        self._service.start()
        asked_at = -inf
        is_up = False
        pause_s = 0.0
        while not self._is_told_to_stop(pause_s):
            if not is_up or time.monotonic() >= asked_at + ASK_S or (self._pid and not _is_alive(self._pid)):
                asked_at = time.monotonic()
                state = self._ask()
                is_up = state.phase is Phase.UP
                if state.phase is Phase.DOWN:
                    return f"has ended ({state.result})"
                if self._has_restarted_too_often(state):
                    return f"was restarted {RESTARTS_MAX} times within a minute"
            pause_s = LOOK_S
        return ""

    def stop(self, within_s: float = inf) -> None:
        """Let the manager stop the service, for that time, or for as long as the guard allows."""
        until = time.monotonic() + within_s
        asked_at = -inf
        phase = None
        pause_s = FIRST_LOOK_S
        while (state := self._ask()).is_present and time.monotonic() < until:
            # The request is repeated, since it misses a service that the manager is just about to restart.
            if time.monotonic() >= asked_at + ASK_S or (state.has_leftovers and phase is not Phase.DOWN):
                asked_at = time.monotonic()
                try:
                    self._service.begin_stop()
                except ManagerError as error:  # An exit would get the service killed, and the manager may return.
                    self._complain(error)
            else:
                time.sleep(pause_s)
                pause_s = min(2 * pause_s, LOOK_S / 2)
            phase = state.phase

    def _ask(self) -> State:
        """Return the state. While the manager does not answer, the service is up if its main process is."""
        try:
            state = self._service.state()
        except ManagerError as error:
            if not _is_alive(self._pid):
                raise
            self._complain(error)
            time.sleep(ASK_S / 2)
            return State(Phase.UP, self._pid)
        self._pid = state.pid
        self._complaint = ""
        return state

    def _complain(self, error: ManagerError) -> None:
        if str(error) != self._complaint:
            self._complaint = str(error)
            _say(f"{error}; its service still runs")

    def _has_restarted_too_often(self, state: State) -> bool:
        if state.start and self._start and state.start != self._start:
            _say("the manager has restarted the service")
            self._restarted_at.append(time.monotonic())
        self._start = state.start or self._start
        return len(self._restarted_at) == RESTARTS_MAX and time.monotonic() - self._restarted_at[0] < RESTARTS_WITHIN_S


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return pid != 0


def kill(service: Service, *, is_ours: bool) -> None:
    """Wait until the manager says that the service is down. A copy that zraft has not started is only asked to stop."""
    try:
        _kill_until_down(service, is_ours=is_ours)
    except ManagerError:
        if is_ours:
            service.sweep()
        raise


def _kill_until_down(service: Service, *, is_ours: bool) -> None:
    killed_at = -inf
    failure: ManagerError | None = None
    while (state := service.state()).is_present:
        if time.monotonic() < killed_at + KILL_AGAIN_S:
            time.sleep(KILL_LOOK_S)
            continue
        if failure is not None:  # It was not just that the service had ended meanwhile.
            raise failure
        killed_at = time.monotonic()
        try:
            service.begin_stop()  # First, so that the manager does not start the service again.
            if is_ours:
                service.kill(state)
        except ManagerError as error:
            failure = error


def has_had_job(variables: Mapping[str, str]) -> bool:
    """Return whether a follower hook with these variables undoes a run of the job."""
    return variables.get("ZRAFT_PREV_ROLE") == "leader" or variables.get("ZRAFT_REASON") == "recovery"


def catch_stop_signal() -> Callable[[float], bool]:
    """Return the `is_told_to_stop` of a `Run`. The signal ends its wait at once, which it would not do to a sleep."""
    reader, writer = os.pipe()
    signal.signal(signal.SIGTERM, lambda *_: os.write(writer, b"\0"))
    return lambda within_s: bool(select.select([reader], [], [], within_s)[0])


def _run(service: Service, text: str) -> int:
    run = Run(service, catch_stop_signal())
    if failure := run.watch():
        _say(f"{text} {failure}")
        run.stop(within_s=int(os.environ["ZRAFT_GRACE_MS"]) / 1_000)  # What is left gets the grace period.
        return 1
    run.stop()
    return 0


def _say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Do the action of the first argument for the service of the second; return the exit code."""
    action, text, *rest = arguments
    try:
        if action == "check":
            fault = next(filter(None, (service_of(text, node).fault() for node in rest)), "")
            _say(fault)
            return 1 if fault else 0
        node = os.environ["ZRAFT_NODE"]
        service = service_of(text, node)
        if action == "run":
            return _run(service, ":".join(split(text, node)))
        kill(service, is_ours=has_had_job(os.environ))
    except (ManagerError, ValueError) as error:
        _say(str(error))
        return 1
    return 0
