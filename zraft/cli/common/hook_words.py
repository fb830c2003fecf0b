"""Why a hook ran and how it ended, for ``zraft hooks history`` and ``zraft events``. JSON has the reasons as codes.

The *guard* and the *keeper* are the two processes that watch over a running hook for its node. A *planned stop*, such
as a drain, first tells the job to finish, and gives it a grace period for that.
"""

from zraft.client.history import HookRun
from zraft.job.state.finishing import cause_text, end_remark
from zraft.wire.event_types import ASSUMED, HookEvent
from zraft.wire.script_exit import ExitReason

_ENDS: dict[str, str] = {
    ExitReason.EXIT: "",
    ExitReason.TIMEOUT: "timed out",
    ExitReason.KEEPER_DIED: "its keeper died",
    ExitReason.GUARD_DIED: "its guard died",
    ExitReason.END: "the node gave the job up",
    ExitReason.REPLACED: "the next hook was due",
    ExitReason.STOP: "the node shut down",
    ExitReason.DEADLINE: "the script lease expired",
    ExitReason.NODE_DIED: "the node died",
    ExitReason.FINISH: "told to finish",
    ExitReason.FAULT: "the node had a fault",
    "end_unknown": "its end was not recorded",
}
"""Why a run has ended. An ordinary exit needs no words."""
_SKIPS = {
    "done": "the cleanup had already begun",
    "newer": "a later hook took its place",
    ASSUMED: "the job was assumed to be stopped",
}
"""Reasons that only a skipped run has."""
_PURPOSES = {
    "leader": "to start the job",
    "stop": "node shutdown",
    "leader_changed": "new leader",
    "candidate": "election",
}
"""Why a hook runs, by its event."""


def end_text(run: HookRun | HookEvent) -> str:
    """Return why a run was stopped or skipped; empty if it exited by itself. An unknown reason stays as it is."""
    reason = run.reason or ExitReason.EXIT
    why = (_ENDS | _SKIPS).get(reason, reason)
    if run.event == "leader" and reason == ExitReason.REPLACED:
        why = "zraft stopped the job"
    if run.planned_stop:
        plan = f"told to finish before {cause_text(run.planned_stop)}"
        why = plan if reason in (ExitReason.FINISH, ExitReason.EXIT) else f"{plan}; {why}"
    remark = end_remark(cut_short=run.cut_short, grace_expired=run.grace_expired, needed_sigkill=run.needed_sigkill)
    return "; ".join(filter(None, (why, remark)))


def was_skipped(run: HookRun) -> bool:
    """Return whether a run was dropped before its start. If it failed to start, its reason is an error message."""
    return run.started is None and run.reason in (_ENDS | _SKIPS)


def purpose_text(run: HookRun, previous: HookRun | None) -> str:
    """Return why a hook ran. `previous` is the last leader or follower hook that started on the same node."""
    if run.event != "follower":
        return _PURPOSES.get(run.event, run.event)
    if run.seq == 1:  # A node numbers its hook runs from 1 each time it starts.
        return "node startup"
    has_failed_before = previous is not None and previous.event == "follower" and previous.exit_code != 0
    return "retry" if has_failed_before else "to clean up"


def with_output(reason: str, output: str) -> str:
    """Return a reason, followed by the last line that the job or hook printed, if there is one."""
    return f"{reason}; output: {output}" if output else reason
