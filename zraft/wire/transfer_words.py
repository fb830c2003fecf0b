"""The words for the reason of a leadership transfer.

Commands of the previous release know no `TransferReason`, and classify a transfer by its text. So nodes must keep
sending these texts while those commands are supported. Users see none that says "script": `sentence_of` has the words.
"""

import re

from zraft.raft.transfer_reason import TransferReason, Why

BY_COMMAND = Why(TransferReason.COMMAND, "transferred by command")
STOPPING = Why(TransferReason.STOPPING, "stopping")
DRAINED = Why(TransferReason.DRAINED, "drained")
DECLINES = Why(TransferReason.DECLINES, "unable to run its scripts")
CHECK_FAILS = Why(TransferReason.CHECK_FAILS, "health check fails")
NO_JOB = Why(TransferReason.NO_JOB, "it has no leader script")
SLOW_CLEANUP = Why(TransferReason.UNFIT, "its follower hook is slow")
HAS_NO_JOB = "it has no job"
"""The sentence for `NO_JOB`."""

# Old data: up to 0.21, a transfer has only its text, in event files and in the message to the successor.
_BY_TEXT = {
    **{why.text: why for why in (BY_COMMAND, STOPPING, DRAINED, DECLINES, CHECK_FAILS, NO_JOB)},
    "cleanup script takes long": SLOW_CLEANUP,
    "removed": Why(TransferReason.REMOVED, "removed"),
}


def job_failed(failure: str) -> Why:
    """Return the reason of a leader whose job has just failed, for example with ``exit code 3``."""
    return Why(TransferReason.JOB_FAILED, f"leader script failed ({failure})", failure)


def sentence_of(why: Why) -> str:
    """Return a reason as logs and displays show it; empty if the leader gave none."""
    match why.reason:
        case TransferReason.JOB_FAILED:
            return f"the job failed ({why.failure})"
        case TransferReason.DECLINES:
            return "it cannot run the job"
        case TransferReason.NO_JOB:
            return HAS_NO_JOB
    return why.text


def classified(why: Why) -> Why:
    """Return `why` with its `TransferReason`, also if an old event file or the previous release gives only a text."""
    if why.reason or not why.text:
        return why
    if found := re.fullmatch(r"leader script failed \((.+)\)", why.text, re.DOTALL):
        return job_failed(found[1])
    if why.text.endswith("has a higher priority"):
        return Why(TransferReason.FAILBACK, why.text)
    return _BY_TEXT.get(why.text, Why(TransferReason.UNFIT, why.text))
