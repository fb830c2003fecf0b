"""Events from which the history of a job is made."""

from tests.wire.whole_events import whole
from zraft.admin.job.history import JobRun, job_runs
from zraft.wire.event_reading import decoded
from zraft.wire.events import Event


def event(node, second, kind, /, term=1, **data):
    return Event(1, "c", node, "boot", second, second * 1_000, term, None, kind, whole(kind, {"term": term, **data}))


def script(second, state, node="a", term=1, **data):
    return event(node, second, "hook", term, **{"event": "leader", "seq": 1, "state": state, **data})


START = [event("a", 1, "candidacy", outcome="won", cause="timeout"), script(2, "started")]
DONE = script(3, "ended", reason="exit", exit_code=0)


def runs_of(events, statuses=None):
    return job_runs(list(decoded(events)), statuses)


def run(node, term, start=0, end=0, ending="", **fields):
    """Return a run that was ready from its start; times are in seconds."""
    start_ms, until_ms = round(start * 1_000), round(end * 1_000)
    known = {"seq": 1, "is_over": bool(ending), "is_running": not ending, "ready_ms": start_ms} | fields
    return JobRun(node=node, term=term, started_ms=start_ms, until_ms=until_ms, ending=ending, **known)
