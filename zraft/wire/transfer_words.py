"""The words for the reason of a leadership transfer."""

import re

from zraft.raft.transfer_reason import TransferReason, Why

HAS_NO_JOB = "it has no job"
BY_COMMAND = Why(TransferReason.COMMAND, "transferred by command")
STOPPING = Why(TransferReason.STOPPING, "stopping")
DRAINED = Why(TransferReason.DRAINED, "drained")
DECLINES = Why(TransferReason.DECLINES, "it cannot run the job")
CHECK_FAILS = Why(TransferReason.CHECK_FAILS, "health check fails")
NO_JOB = Why(TransferReason.NO_JOB, HAS_NO_JOB)
SLOW_CLEANUP = Why(TransferReason.UNFIT, "its follower hook is slow")

# Old data: in event files up to 0.21, a transfer has only its text.
_BY_TEXT = {
    **{why.text: why for why in (BY_COMMAND, STOPPING, DRAINED, CHECK_FAILS)},
    "unable to run its scripts": DECLINES,
    "it has no leader script": NO_JOB,
    "cleanup script takes long": SLOW_CLEANUP,
    "removed": Why(TransferReason.REMOVED, "removed"),
}


def job_failed(failure: str) -> Why:
    """Return the reason of a leader whose job has just failed, for example with ``exit code 3``."""
    return Why(TransferReason.JOB_FAILED, f"the job failed ({failure})", failure)


def reworded(why: Why) -> Why:
    """Return `why` in today's words. Old data: 0.22 has other texts for three reasons, and also sends those."""
    if why.reason == TransferReason.JOB_FAILED:
        return job_failed(why.failure)
    return next((each for each in (DECLINES, NO_JOB) if each.reason == why.reason), why)


def classified(why: Why) -> Why:
    """Return a recorded `why` in today's words, and with its `TransferReason`, even if the event has only a text."""
    if why.reason or not why.text:
        return reworded(why)
    if found := re.fullmatch(r"leader script failed \((.+)\)", why.text, re.DOTALL):
        return job_failed(found[1])
    if why.text.endswith("has a higher priority"):
        return Why(TransferReason.FAILBACK, why.text)
    return _BY_TEXT.get(why.text, Why(TransferReason.UNFIT, why.text))
