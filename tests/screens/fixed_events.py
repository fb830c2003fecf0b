"""Events at fixed times, from which the screens of past happenings are drawn."""

from tests.wire.whole_events import whole
from zraft.cli.common.history_table import fitted
from zraft.wire.events import Event

BEGIN_MS = 1_767_268_800_000
NOW_MS = BEGIN_MS + 60_000


def event(node, second, kind, term, **data):
    wall_ms = BEGIN_MS + round(second * 1_000)
    return Event(1, "zraft", node, "boot", 0, wall_ms, term, None, kind, whole(kind, {"term": term, **data}))


def elected(node, second, term, cause):
    return event(node, second, "candidacy", term, outcome="won", cause=cause)


def hook(node, second, term, state, name="leader", *, seq=1, **data):
    return event(node, second, "hook", term, event=name, seq=seq, state=state, **data)


def table(columns, lines):
    return "\n".join(fitted(columns, lines, 100))
