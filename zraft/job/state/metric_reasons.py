"""The values of the label ``reason`` of the job's metrics.

Alerts and dashboards match them, so they keep their spelling when the sentences in `job_words` change. They have no
times or counts, since each value makes a time series of its own.
"""

from zraft.job.state.job_state import Cause, Facts, Fault, JobState
from zraft.job.state.standbys import conditions_of

_REASONS = {
    Cause.STOPPED: "the job is stopped",
    Cause.RUN_FAILED: "the leader script fails on {where}: {ending}.",
    Cause.ADDRESS_CONTESTED: "{node} has {address}, and another host answers for it too.",
    Cause.LINK_DOWN: "the leader {node} cannot hold its floating IP: {own.link_failure}.",
    Cause.ADDRESS_MISSING: "the leader script runs on {node}, but {address} is not there.",
    Cause.CHECK_FAILS: "the health check fails on the leader {node}: {own.check_failure}.",
    Cause.CHECK_NOT_RECOVERED: (
        "the health check has failed on {first}, and has not passed on the new leader {node} yet."
    ),
    Cause.SILENT_IN_PAUSE: "scripts are paused, and {node}, which had the leader script, does not answer.",
    Cause.FAILED_IN_PAUSE: "scripts are paused, and the leader script has failed on {node}.",
    Cause.ENDED_IN_PAUSE: "scripts are paused, and the leader script has stopped on {node}.",
    Cause.NO_FIT_NODE: "no node may run the leader script.",
    Cause.CRASH_LOOP: "the leader script is in a crash loop.",
    Cause.CLEANUP_STUCK: "the follower script keeps failing on the former leader {node}: {own.follower_failure}.",
    Cause.FINISHING: "the job is finishing on {node}",
    Cause.NO_LEADER: "the leader script runs {nowhere}",
    Cause.LEADER_LACKS_JOB: "the leader script of {others} runs nowhere, since {node} has none",
    Cause.LEADER_LACKS_ADDRESS: "the leader {node} lacks the floating IP {address}",
    Cause.DAEMON_LOOP: "the leader script keeps exiting with 0 on {node} and leaving processes, which zraft ends",
    Cause.SLOW_START: "the leader script is not ready on {node}",
    Cause.UNBOUNDED_LEASE: "the leader script may still run on {node}",
    Cause.SLOW_HANDOVER: "the leader script runs nowhere",
    Cause.LOST_PROCESSES: "the job may be down, since all processes that the leader hook started on {node} are gone",
    Cause.UNWATCHED_DAEMON: "the leader script has put itself into the background on {node}, so zraft cannot watch it",
    Cause.NO_STANDBY: "no other node has the leader script and could take over",
    Cause.TAKEOVER_BLOCKED: "the job cannot start, since the follower hook fails on {node}.",
    Cause.POWER_OFF_FAILED: "the job waits for the power-off of {node}, which fails.",
}
_EARLIER_RELEASE = "the follower script has not stopped an earlier release on {node}."


def reason_of(job: JobState) -> str:
    """Return the label for the job's fault; empty if it has none."""
    return "" if job.fault is None else _reason(job.fault, job.facts)


def _reason(fault: Fault, facts: Facts) -> str:
    """Fill in the template for a fault. `own` is the condition that the node of the fault reports."""
    own = conditions_of(facts.nodes.known.values()).get(fault.node)
    run = facts.runs.get(fault.node)
    others = " ".join(fault.others)
    voter_count = len(facts.nodes.voters.names)
    is_everywhere = voter_count > 1 and len(fault.others) == voter_count
    is_earlier_release = fault.cause is Cause.CLEANUP_STUCK and own is not None and own.is_holder
    template = _EARLIER_RELEASE if is_earlier_release else _REASONS[fault.cause]
    return template.format(
        node=fault.node,
        address=fault.address,
        own=own,
        others=others,
        first=next(iter(fault.others), ""),
        where="every node" if is_everywhere else others,
        ending="" if run is None else run.told.ending,
        nowhere="on no node that answers" if facts.nodes.down else "nowhere",
    )
