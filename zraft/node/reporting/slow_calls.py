"""Reports slow calls of users' state machines, which block the event loop.

* A long call is named in the log, and for a while in the status. While it runs, a thread logs where it is. Its
  arguments are `Confidential`.
* The supervisor does not take the node for hung meanwhile (`zraft.system.call_record`). A command has to run to its
  end: after a restart, the node would only begin it again.
* A query changes nothing, so one that takes too long is interrupted. One that has cost more than an election timeout is
  refused for a while (`slow_queries`).
"""

import signal
import sys
import threading
from collections.abc import Callable, Mapping
from math import inf
from traceback import walk_stack
from types import FrameType

from loguru import logger

from zraft.config import Config
from zraft.errors import InvalidRequest
from zraft.machines.classes import is_adapter
from zraft.machines.machine import StateMachine
from zraft.machines.registry import size_describers
from zraft.machines.user.call_timer import COMMAND, QUERY
from zraft.machines.user.tracebacks import place_in, with_place
from zraft.node.reporting import log_sinks
from zraft.node.reporting.slow_queries import SlowQueries
from zraft.system import call_record
from zraft.system.clock import boot_ms
from zraft.text import one_line
from zraft.wire.confidential import Confidential

SHOWN_MS = 300_000
"""How long the status names a long call."""
LOGGED_EVERY_MS = 10_000
"""Within this time, another long call of a machine is logged only if it has taken twice as long."""
QUERY_MS_MIN = 10_000
"""A query is interrupted after `supervisor.hung_after_ms`, but not before this time."""
LOOK_EVERY_S = 0.5
"""How often the watchdog thread checks the present call."""
REMINDED_MS_MAX = 60_000
"""The longest time between two log lines of the watchdog thread about one call."""
RUN_MS = 1
"""For how long consecutive short commands run without a pause, and are timed as one call."""
_BYTES_SHOWN = 40
_INTERRUPTING = signal.SIGURG
"""The signal that interrupts an overdue query. Unlike SIGALRM, a user's code has no use for it."""

Call = tuple[str, str, bytes]
"""A call of a state machine: the machine's name, the kind of call, and its data."""


class _Interrupted(BaseException):
    """Aborts an overdue query. It is no `Exception`, so that the query does not catch it by chance."""


class SlowCalls:
    """A `Watch` that reports slow calls of users' machines, and interrupts overdue queries. Main thread only.

    `has_peers` says whether there are other members. If not, a slow query costs no election. `record` is the
    descriptor of the call record, which is closed here.

    The state machines call `begin` and `end` around each call. Meanwhile a watchdog thread looks at `_call`. It logs
    where a long call is, and sends the main thread a signal if a query is overdue. The handler of that signal raises
    `_Interrupted`, which `end` turns into an error for the client.
    """

    def __init__(
        self,
        config: Config,
        machines: Mapping[str, StateMachine],
        describers: Mapping[str, Callable[[bytes], str]],
        has_peers: Callable[[], bool],
        record: int | None = None,
    ) -> None:
        self._names = {name: name.encode() for name in config.machines}
        """The names of the user's machines, encoded for the call record. Calls of other machines are not watched."""
        self._describers = {(name, COMMAND): describe for name, describe in describers.items()}
        self._describers |= {(name, QUERY): describers[name] for name in machines if is_adapter(machines[name])}
        self._size_describers = size_describers(machines)
        self._long_ms = config.election.timeout_lower_ms / 2
        """From which duration a call counts as long."""
        self._query_ms_max = max(QUERY_MS_MIN, config.supervisor.hung_after_ms)
        self._record = call_record.mapped(record)
        """The shared memory in which the supervisor sees that a call is running."""
        self._call: Call | None = None
        """The call that is running; None between calls."""
        self._began_ms = self._ended_ms = 0.0
        """When the present call began, and when the last long one ended."""
        self._newest: dict[str, tuple[float, str]] = {}
        """By machine: when its last long call ended, and the warning."""
        self._logged: dict[str, tuple[float, float]] = {}
        """By machine: when a long call was last logged, and its duration."""
        self._closed = threading.Event()
        self._slow_queries = SlowQueries(config.election.timeout_upper_ms)
        self._has_peers = has_peers
        self.spent_ms = 0.0
        """The total duration of long calls since the caller last reset this to 0."""
        if self._names:
            signal.signal(_INTERRUPTING, self._interrupt)
            signal.signal(signal.SIGCONT, self._continued)
            threading.Thread(target=self._run_watchdog, name="calls", daemon=True).start()

    def begin(self, machine: str, kind: str, data: bytes) -> None:
        """Note that a call begins; raise `InvalidRequest` for a query that has been too slow."""
        name = self._names.get(machine)
        if name is None:
            return
        now = boot_ms()
        until_ms = inf
        if kind == QUERY:
            self._slow_queries.check(machine, data, now)
            until_ms = now + 2 * self._query_ms_max  # By then the interrupt has failed, and a restart does help.
        self._began_ms = now
        self._call = (machine, kind, data)
        # The 0 is the offset in the record. The supervisor waits for this call until `until_ms`.
        call_record.write(self._record, 0, now, until_ms, self._ended_ms, name)

    def goes_on(self, command: bytes) -> bool:
        """Count the next command as part of the present call, unless that has lasted `RUN_MS`."""
        call = self._call
        if call is None or boot_ms() - self._began_ms >= RUN_MS:
            return False
        self._call = call[0], COMMAND, command
        return True

    def end(self) -> None:
        """Note that the call has ended; raise `InvalidRequest` instead of the exception that has interrupted it."""
        call = self._call
        self._call = None
        if call is None:
            return
        now = boot_ms()
        is_long = now - self._began_ms >= self._long_ms
        if is_long:
            self._ended_ms = now
        # Record that no call is running.
        call_record.write(self._record, 0, 0.0, 0.0, self._ended_ms, b"")
        if is_long:
            self._report(call, now - self._began_ms)
            if isinstance(error := sys.exception(), _Interrupted):
                raise InvalidRequest(str(error))

    def warnings(self) -> list[str]:
        """Return the last long call of each machine, unless it is long ago."""
        return [text for at_ms, text in self._newest.values() if boot_ms() < at_ms + SHOWN_MS]

    def close(self) -> None:
        """Stop the watchdog thread."""
        self._closed.set()

    def _report(self, call: Call, took_ms: float) -> None:
        """Record a long call for the status, and log it unless a similar one was just logged."""
        machine, kind, data = call
        now = self._ended_ms
        self.spent_ms += took_ms
        if kind == QUERY and self._has_peers():
            self._slow_queries.note(machine, data, took_ms, now)
        head = f"the state machine {machine} took {took_ms / 1_000:.1f} s for "
        whole = self._describe(call)
        public = f"the {kind} {self._size_describers[machine](data)}" if kind in (COMMAND, QUERY) else whole
        text = Confidential(head + whole, head + public).extended(
            f"; a node does nothing else meanwhile, so keep each call below {self._long_ms:.0f} ms"
        )
        self._newest[machine] = now, text
        logged_ms, longest_ms = self._logged.get(machine, (-inf, 0.0))
        if now >= logged_ms + LOGGED_EVERY_MS or took_ms >= 2 * longest_ms:
            self._logged[machine] = now, took_ms
            log_sinks.log("WARNING", text)

    def _describe(self, call: Call) -> str:
        machine, kind, data = call
        if (describe := self._describers.get((machine, kind))) is not None:
            return f"the {kind} {describe(data)}"
        if kind not in (COMMAND, QUERY):
            return f"a {kind}"
        return one_line(f"the {kind} {data[:_BYTES_SHOWN]!r}{'...' if len(data) > _BYTES_SHOWN else ''}")

    def _continued(self, number: int, frame: FrameType | None) -> None:
        """Restart the call's timer on SIGCONT, so that the time in which the process was stopped does not count."""
        self._began_ms = boot_ms()

    def _is_overdue(self) -> bool:
        call = self._call
        return call is not None and call[1] == QUERY and boot_ms() - self._began_ms >= self._query_ms_max

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        """End a query that is overdue, if the user's code is running. Otherwise the signal comes again."""
        call = self._call
        if call is not None and self._is_overdue() and (place := _place_within_call(frame)):
            raise _Interrupted(
                f"the query was interrupted after {self._query_ms_max / 1_000:g} s in the state machine {call[0]}"
                f" ({place}), since a node does nothing else meanwhile;"
                " make it faster, or raise supervisor.hung_after_ms"
            )

    def _run_watchdog(self) -> None:
        """Run the watchdog thread: log where a long call is, with backoff, and interrupt an overdue query."""
        main = threading.main_thread().ident or 0
        watched_began_ms = 0.0
        due_ms = 0.0
        while not self._closed.wait(LOOK_EVERY_S):
            call = self._call
            began_ms = self._began_ms
            if call is None:
                continue
            if began_ms != watched_began_ms:
                watched_began_ms = began_ms
                # A new call. Its first line is due after two looks, in milliseconds, and only once it counts as long.
                due_ms = max(2_000 * LOOK_EVERY_S, self._long_ms)
            if (took_ms := boot_ms() - began_ms) >= due_ms:
                due_ms = took_ms + min(took_ms, REMINDED_MS_MAX)
                where = with_place(f"a {call[1]}", _place_within_call(sys._current_frames().get(main)))
                logger.warning("the state machine {} has been in {} for {:.0f} s", call[0], where, took_ms / 1_000)
            if self._is_overdue():
                signal.pthread_kill(main, _INTERRUPTING)


def _place_within_call(frame: FrameType | None) -> str:
    """Return the source location in the user's state machine, ignoring the Python script that has started the node."""
    frames = [] if frame is None else list(walk_stack(frame))
    # The stack begins with the innermost frame. The frames before the first one of `Machines` are the user's call.
    zraft_frames = [
        at for at, (each, _) in enumerate(frames) if each.f_globals.get("__name__") == "zraft.machines.state"
    ]
    return place_in(reversed(frames[: zraft_frames[0]])) if zraft_frames else ""
