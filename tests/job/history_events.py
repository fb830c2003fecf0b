"""Events from which the history of a job is made."""

from tests.wire.whole_events import whole
from zraft.wire.events import Event


def event(node, second, kind, /, term=1, **data):
    return Event(1, "c", node, "boot", second, second * 1_000, term, None, kind, whole(kind, {"term": term, **data}))


def script(second, state, node="a", term=1, **data):
    return event(node, second, "hook", term, **{"event": "leader", "seq": 1, "state": state, **data})


START = [event("a", 1, "candidacy", outcome="won", cause="timeout"), script(2, "started")]
DONE = script(3, "ended", reason="exit", exit_code=0)
