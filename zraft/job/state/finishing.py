"""Puts a planned stop, during which the job finishes its work, into words.

The `told` of a run is the node's own report of it.
"""

from zraft.job.state.runs import Run
from zraft.raft.types import NodeId
from zraft.wire.script_lease import Finishing, StopCause

_CAUSES: dict[str, str] = {
    StopCause.RESTART: "a restart",
    StopCause.STOP: "a stop",
    StopCause.TRANSFER: "a leadership transfer",
    StopCause.DRAIN: "a drain",
    StopCause.FAILBACK: "a failback",
    StopCause.SHUTDOWN: "a shutdown",
    StopCause.CHANGE: "a change of the job",
}


def finishing_sentence(node: NodeId, finishing: Finishing) -> str:
    """Return a clause such as ``the job is finishing on n1 before a drain: 23 s of 300 s``."""
    return f"the job is finishing on {node} before {cause_text(finishing.cause)}: {progress_text(finishing)}"


def finishing_text(run: Run | None) -> str:
    """Return `finishing_sentence` for a run; empty unless it is finishing."""
    if run is None or run.told.finishing is None:
        return ""
    return finishing_sentence(run.node, run.told.finishing)


def end_remark(*, cut_short: bool, grace_expired: bool, needed_sigkill: bool = False) -> str:
    """Return why a job could not finish its work, for a history; empty if it could."""
    if grace_expired and not cut_short:
        return "killed at the end of its stop grace"
    remarks = {"a fault cut the planned stop short": cut_short, "needed SIGKILL": needed_sigkill}
    return "; ".join(text for text, applies in remarks.items() if applies)


def cause_text(cause: str) -> str:
    """Return what follows once the job has finished, such as ``a drain``. A later version may send other causes."""
    return _CAUSES.get(cause, "a planned stop")


def progress_text(finishing: Finishing) -> str:
    """Return how much of its time the job has used, such as ``23 s of 300 s``."""
    return f"{finishing.elapsed_ms // 1_000} s of {round(finishing.limit_ms / 1_000, 1):g} s"
