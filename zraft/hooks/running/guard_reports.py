"""The guard's reports as the node sees them: one struct for each. `zraft.hooks.guard.protocol` has their JSON.

A field with a default may be missing, because the guard is older, or because the order did not ask for it.
"""

from typing import Any, ClassVar

import msgspec

from zraft.hooks.running.holder_reports import HolderReport, decode_of_holder
from zraft.raft.types import Term
from zraft.wire.script_exit import ExitReason, ScriptExit


class Ready(msgspec.Struct, frozen=True):
    """The guard has started."""

    pid: int
    """The guard's process."""
    locked: bool
    """Whether its memory is locked, so that it never waits for a disk."""
    nice: int
    """Its nice value."""


class Pong(msgspec.Struct, frozen=True):
    """The answer to a ping."""

    n: int
    """The number of the ping."""


class Renewed(msgspec.Struct, frozen=True):
    """The answer to a renewal of the script lease."""

    n: int
    """The number of the renewal."""
    late_ms: int
    """The longest delay of the guard's timer since the last such answer."""


class Waiting(msgspec.Struct, frozen=True):
    """No hook can start yet."""

    what: str
    """The reason."""


class Strays(msgspec.Struct, frozen=True):
    """The guard ends processes that the job of an earlier guard has left."""

    text: str


class Rejected(msgspec.Struct, frozen=True):
    """An order was invalid, and was ignored."""

    reason: str
    """What was wrong with it."""


class Released(msgspec.Struct, frozen=True):
    """Nothing is left of the hook of a lease."""

    term: Term
    """The term of that lease."""
    secret: str
    """The proof, in hex."""


class RunReport(msgspec.Struct, frozen=True, kw_only=True):
    """The base of the reports about one run of a hook."""

    seq: int
    """The number of the run."""
    at_ms: int | None = None
    """When this happened, in milliseconds since 1970."""


class Started(RunReport, frozen=True, kw_only=True):
    """The hook has started."""

    pid: int
    """Its process, which also leads its process group and session."""
    links: str = ""
    """The snapshot of `zraft.system.links` that the run follows."""
    release: str = ""
    """The name of the job's release."""


class Output(RunReport, frozen=True, kw_only=True):
    """The hook has printed a line."""

    stream: str
    """``stdout``, ``stderr``, or ``guard`` for a remark of the keeper."""
    line: str
    """The text, without its line break."""
    cut: int = 0
    """How many bytes were cut off its end."""
    holder: HolderReport | None = None
    """The report of the holder of floating IPs, if the line is the text of one."""


class Dropped(RunReport, frozen=True, kw_only=True):
    """Output was dropped at this point."""

    lines: int
    """How many lines."""


class Stuck(RunReport, frozen=True, kw_only=True):
    """SIGKILL has not ended the run yet."""

    pids: list[int]
    """The processes that are left."""


class _Exit(RunReport, frozen=True, kw_only=True):
    exit_code: int | None
    """The hook's own exit code; None if a signal has ended it, or if its keeper has died."""
    signal: int | None = None
    """The signal that has ended the hook."""
    duration_ms: int
    """How long the hook itself has run."""


class Exited(_Exit, frozen=True, kw_only=True):
    """The hook has exited, but the run goes on in processes that it has left."""

    left: list[int]
    """Those processes."""
    programs: list[str] = []
    """The names of the topmost ones."""

    @property
    def exit(self) -> ScriptExit:
        """How the hook itself has ended."""
        return ScriptExit(ExitReason.EXIT, self.exit_code, self.signal)


class Ended(_Exit, frozen=True, kw_only=True):
    """No process of the run is left."""

    reason: str
    """An `ExitReason`."""
    late_ms: int = 0
    """How long after the deadline of its lease the run was ended."""
    cut_short: bool = False
    """Whether a fault has cut a planned stop short."""
    needed_sigkill: bool = False
    """Whether a process of the run has outlasted its grace period."""
    ended_leftovers: bool = False
    """Whether the hook had exited with 0, and processes that it left were ended at its timeout."""
    daemon_exit: int | None = None
    """The exit code, or the negative signal, of the last process that the leader hook has left, except for helpers."""

    @property
    def exit(self) -> ScriptExit:
        """How the run has ended."""
        return ScriptExit(self.reason, self.exit_code, self.signal)


class Failed(RunReport, frozen=True, kw_only=True):
    """The hook could not be started."""

    exit_code: int | None
    """127 if it was not found, 126 if it is not executable, and otherwise None."""
    reason: str
    """The cause, as a sentence."""
    release: str = ""
    duration_ms: ClassVar[int] = 0

    @property
    def exit(self) -> ScriptExit:
        """How the run has ended."""
        return ScriptExit(self.reason, self.exit_code, has_started=False)


class Skipped(RunReport, frozen=True, kw_only=True):
    """The run was never started."""

    reason: str
    """``newer``, ``end``, ``deadline``, ``stop``, or ``done`` if the guard has done its work by itself."""


GuardReport = Ready | Pong | Renewed | Waiting | Strays | Rejected | Released | RunReport
_TYPES: dict[str, type[GuardReport]] = {
    each.__name__.lower(): each
    for each in (Ready, Pong, Renewed, Waiting, Strays, Rejected, Released)
    + (Started, Output, Dropped, Stuck, Exited, Ended, Failed, Skipped)
}


def decode(message: dict[str, Any]) -> GuardReport:
    """Return the struct for a message that is valid by `zraft.hooks.guard.protocol.REPORTS`."""
    fields = dict(message)
    kind = fields.pop("kind")
    if "holder" in fields:
        fields["holder"] = decode_of_holder(fields["holder"])
    return _TYPES[kind](**fields)
