"""A few words for each fault of the job: for the monitor's rows, and for the label ``reason`` of metrics.

They have no times or counts, since each value of a label makes a time series of its own.
"""

from zraft.job.state.job_state import Cause, JobState

CAUSE_WORDS = {
    Cause.STOPPED: "job is stopped",
    Cause.RUN_FAILED: "job failed on {node}",
    Cause.ADDRESS_CONTESTED: "another host has the floating IP too",
    Cause.LINK_DOWN: "the leader cannot hold the floating IP",
    Cause.ADDRESS_MISSING: "the floating IP is missing",
    Cause.CHECK_FAILS: "health check fails",
    Cause.CHECK_NOT_RECOVERED: "health check has not passed yet",
    Cause.SILENT_IN_PAUSE: "hooks are paused; {node} is unreachable",
    Cause.FAILED_IN_PAUSE: "hooks are paused; job failed on {node}",
    Cause.ENDED_IN_PAUSE: "hooks are paused; job ended on {node}",
    Cause.NO_FIT_NODE: "no node can run the job",
    Cause.CRASH_LOOP: "job is in a crash loop",
    Cause.CLEANUP_STUCK: "follower hook keeps failing on {node}",
    Cause.FINISHING: "job is finishing on {node}",
    Cause.NO_LEADER: "job is not running",
    Cause.LEADER_LACKS_JOB: "the leader has no job",
    Cause.LEADER_LACKS_ADDRESS: "the leader lacks a floating IP",
    Cause.DAEMON_LOOP: "job keeps leaving processes",
    Cause.SLOW_START: "job is not ready",
    Cause.UNBOUNDED_LEASE: "job may still run on {node}",
    Cause.SLOW_HANDOVER: "job is waiting to start",
    Cause.LOST_PROCESSES: "job lost its processes",
    Cause.UNWATCHED_DAEMON: "job is in the background",
    Cause.NO_STANDBY: "job has no standby",
    Cause.TAKEOVER_BLOCKED: "job is blocked: follower hook failed on {node}",
    Cause.POWER_OFF_FAILED: "job is blocked: power-off of {node} failed",
}


def reason_of(job: JobState) -> str:
    """Return the words for the job's fault; empty if it has none."""
    return "" if job.fault is None else CAUSE_WORDS[job.fault.cause].format(node=job.fault.node)
