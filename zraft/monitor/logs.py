"""The logs of all nodes side by side: their newest entries, and older ones where they differ. No I/O.

The page and the monitor both draw a `LogGrid`. `log_feed` asks the nodes, and delivers each answer as an event.

The grid has a row for each node, a column for each index, and a `Box` for each entry. Beside the newest entries, it
shows a few older indexes of interest, the *foci*: where an entry was or may be replaced, and where a lagging log ends.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from zraft.monitor.feed_events import LogPart
from zraft.monitor.node_row import NodeRow
from zraft.monitor.timeline import Happening
from zraft.raft.types import Index, NodeId, Term
from zraft.text import one_line
from zraft.wire.events import Event
from zraft.wire.requests import EntryView
from zraft.wire.script_lease import kind_word

NEWEST = 24
"""How many entries are read at the end of a log."""
AROUND = 2
"""How many entries are read at each focus, ending with the focus itself."""
FOCI_MAX = 4
"""How many older indexes are followed. Each costs a request to every node."""
MARKED_MS = 10_000
"""For how long a replaced entry is marked, and stays in view."""
HAPPENED_MAX = 100
"""How many lines about replaced entries are kept for the timeline."""


class Box(NamedTuple):
    """One entry of one node."""

    entry: EntryView
    replaced: Term = 0
    """The term of the entry that this one has just replaced; 0 if it has replaced none."""

    @property
    def short_term(self) -> str:
        """The last digits of the term. Neighbouring entries differ in these, also with 16 digits after a recovery."""
        return str(self.entry.term)[-2:]

    @property
    def line(self) -> str:
        """The entry as ``zraft log show`` has it, and what has become of it."""
        entry = self.entry
        state = "committed" if entry.committed else "not known to be committed"
        if self.replaced:
            state += f", in place of an entry of term {self.replaced}"
        return one_line(f"{entry.index}@{entry.term} ({state})  {kind_word(entry.kind)}  {entry.text}")


class LogRow(NamedTuple):
    """The known entries of one node. Those of a node that is down are the last that it is known to have had."""

    node: NodeRow
    boxes: Mapping[Index, Box]
    last_index: Index


class LogGrid(NamedTuple):
    """The logs at one moment."""

    rows: Sequence[LogRow] = ()
    foci: Sequence[Index] = ()
    """The older indexes to show and to ask for, the most important first."""
    refusal: str = ""
    """Why a node does not show its log; empty if all do."""

    @property
    def end(self) -> Index:
        """The last index of the longest log."""
        return max((row.last_index for row in self.rows), default=0)

    def columns(self, count: int) -> list[Index | None]:
        """Return at most `count` indexes to draw, with None for each gap. At least a third are the newest."""
        # Until the columns fit, show fewer of the newest entries, and then fewer foci.
        for foci_count in range(len(self.foci), -1, -1):
            older: set[Index] = set()
            for focus in self.foci[:foci_count]:
                older.update(_indexes_up_to(focus, AROUND))
            for newest_count in range(min(count, NEWEST), count // 3, -1):
                indexes = older.union(_indexes_up_to(self.end, newest_count))
                found = _with_gaps(sorted(indexes))
                if len(found) <= count:
                    return found
        return []

    def note(self, row: LogRow) -> str:
        """Return by how much a node is behind; empty if it is healthy, and only lags as replication normally does."""
        behind = self.end - row.last_index
        has_trouble = not row.node.is_up or row.node.mark == "!"
        lags = has_trouble or (row.node.behind or 0) > NEWEST
        return f"{behind:,} behind" if lags and behind and row.last_index else ""


def _indexes_up_to(last: Index, count: int) -> range:
    """Return the `count` indexes that end with `last`; fewer at the start of the log."""
    return range(max(1, last - count + 1), last + 1)


def _with_gaps(indexes: Sequence[Index]) -> list[Index | None]:
    """Return the sorted `indexes`, with None between any two that are not consecutive."""
    columns: list[Index | None] = []
    for position, index in enumerate(indexes):
        follows_gap = position > 0 and indexes[position - 1] < index - 1
        if follows_gap:
            columns.append(None)
        columns.append(index)
    return columns


class _Log:
    """What is known of the log of one node."""

    def __init__(self) -> None:
        self.part = LogPart()
        """The node's newest answer."""
        self.uncommitted: dict[Index, Term] = {}
        """The term of each entry that was uncommitted when last seen, even if the node has dropped it since."""
        self.replaced: dict[Index, tuple[Term, float]] = {}
        """The term that each replaced entry had, and when that was seen."""


class LogTable:
    """Collects the answers of the nodes, and finds the entries that a later leader has replaced."""

    def __init__(self) -> None:
        self._logs: dict[NodeId, _Log] = {}
        self.happened: deque[Happening] = deque(maxlen=HAPPENED_MAX)

    def add(self, event: Event, part: LogPart, now_ms: float) -> None:
        """Take in the answer of the event's node."""
        log = self._logs.setdefault(event.node, _Log())
        log.part = part
        seen = {entry.index: entry for entry in part.entries}
        lost = {index: term for index, term in log.uncommitted.items() if index in seen and seen[index].term != term}
        if lost:
            self.happened.append(Happening(event.wall_ms, event.node, _replacement_text(lost, seen), "replaced"))
        log.replaced = {
            index: (term, at_ms) for index, (term, at_ms) in log.replaced.items() if now_ms < at_ms + MARKED_MS
        }
        log.replaced |= {index: (term, now_ms) for index, term in lost.items()}
        # Under load, entries leave the view before they are committed. Only a later leader can replace those.
        newest_term = self._newest_term
        replaceable = [
            (index, term) for index, term in log.uncommitted.items() if index not in seen and term < newest_term
        ]
        still_tracked = dict(sorted(replaceable)[:AROUND])
        log.uncommitted = still_tracked | {entry.index: entry.term for entry in part.entries if not entry.committed}

    @property
    def _newest_term(self) -> Term:
        return max(log.part.term for log in self._logs.values())

    def grid(self, nodes: Sequence[NodeRow], now_ms: float) -> LogGrid:
        """Return the logs of these nodes."""
        logs = [self._logs.get(node.name) or _Log() for node in nodes]
        committed = {entry.index: entry for log in logs for entry in log.part.entries if entry.committed}
        if len({node.status.generation for node in nodes if node.status is not None}) > 1:
            committed.clear()  # After a recovery, nodes may have committed different entries at one index.
        rows = []
        first_replaced = []
        for node, log in zip(nodes, logs, strict=True):
            replaced = {index: term for index, (term, at_ms) in log.replaced.items() if now_ms < at_ms + MARKED_MS}
            boxes = {entry.index: Box(entry, replaced.get(entry.index, 0)) for entry in log.part.entries}
            row = LogRow(node, boxes, log.part.last_index)
            rows.append(row if node.is_up else _last_known(row, log.part.term, committed))
            if replaced:
                first_replaced.append(min(replaced))
        # An uncommitted entry of an earlier term may still be replaced.
        first_replaceable = [
            min(log.uncommitted)
            for log in logs
            if log.uncommitted and min(log.uncommitted.values()) < self._newest_term
        ]
        refusal = next((log.part.refusal for log in logs if log.part.refusal), "")
        grid = LogGrid(rows, (), refusal)
        lagging_ends = [row.last_index for row in rows if grid.note(row)]
        unique_foci = list(dict.fromkeys((*first_replaceable, *first_replaced, *lagging_ends)))
        return grid._replace(foci=unique_foci[:FOCI_MAX])


def _last_known(row: LogRow, read_in: Term, committed: Mapping[Index, EntryView]) -> LogRow:
    """Bring the row of a node that is down up to its last status. Its entries were last read in the term `read_in`.

    Logs are read only while a view shows them, so that may be long ago. But committed entries are equal on all nodes.
    """
    status = row.node.status
    if status is None:
        return row
    if read_in < status.term:  # A later leader may have replaced what was not committed.
        row = LogRow(row.node, {index: box for index, box in row.boxes.items() if box.entry.committed}, 0)
    held = {index: Box(entry) for index, entry in committed.items() if index <= status.commit_index}
    return LogRow(row.node, {**row.boxes, **held}, max(row.last_index, status.last_index))


def _replacement_text(lost: Mapping[Index, Term], now: Mapping[Index, EntryView]) -> str:
    """Return the timeline's text for replaced entries. `lost` has their old terms, and `now` the new entries."""
    first = min(lost)
    more = f", with {len(lost) - 1} after it" if len(lost) > 1 else ""
    return (
        f"REPLACED entry {first} of term {lost[first]}{more}: never committed, and term {now[first].term} has its place"
    )
