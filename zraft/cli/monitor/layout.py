"""The screen of ``zraft monitor``: draws a `Scene` as lines of text.

The first line says whether the cluster is well, in words. Below are one line for each node, and one for each thing
that happened. A pane at the bottom follows the output of the job and its hooks. A large terminal also shows the last
election, the sides of a partition, or the last output of a job that fails.

Throughout, `columns` is the width of the screen, and `room` is the number of lines that a part of it may take.

From top to bottom, `frame` puts together the *verdict* on the cluster's health, the table of nodes, the lower part, and
the keys. By default, the lower part has the *timeline* of what happened, and the *pane* of output. A node's *mark* is
``*`` for the leader, ``?`` for a candidate, and ``!`` if something is wrong. `fit` cuts a text to a width, and `style`
colours it by the names of `terminal`, such as ``leader`` for green and ``down`` for red.
"""

from collections.abc import Iterable, Mapping, Sequence
from textwrap import wrap
from typing import NamedTuple

from zraft.admin.observe.findings import Level
from zraft.cli.common.status_text import block
from zraft.cli.common.terminal import duration, paint, text_or_dash
from zraft.cli.common.width import fit
from zraft.cli.monitor.log_lines import clock, log_text
from zraft.cli.monitor.log_view import log_lines
from zraft.client.observe.elections import UNKNOWN, Candidacy
from zraft.client.transport.status import StoreUse, machine_texts
from zraft.monitor.election_words import election_cause, election_outcome
from zraft.monitor.model import Scene
from zraft.monitor.node_row import NodeRow
from zraft.monitor.tails import Lines
from zraft.monitor.timeline import Happening
from zraft.raft.types import Role
from zraft.text import one_line

WIDE = 100
"""From this width on, the table has more columns."""
TALL = 32
"""From about this height on, the screen explains the present state."""
KEYS = " q quit  Enter one node  e entries  l log  v votes  r raw  Space freeze  ? help"
FILTER_KEYS = " type a text  Enter keep the filter  Esc drop it"
HELP = (
    "q, Ctrl-C    quit",
    "up, down     select a node, or scroll a text",
    "e            each node's Raft log; left and right select an entry",
    "K, S, P, C   kill, stop, pause or isolate the node; press again to undo",
    "W            write keys under demo/; press again to stop",
    "PgUp, PgDn   scroll the list",
    "Enter        show only the selected node; Esc goes back",
    "Space        freeze the screen; press again to continue",
    "left, right  while frozen: one event back, one event on",
    "l            the nodes' log messages; / filters them",
    "v            votes, terms and election timers",
    "r            all events, as zraft monitor --plain prints them",
    "K, S, P, C and W work only if fault injection is enabled.",
    "",
    "* leader   ? candidate   ! something is wrong",
    "BEHIND   log entries that a node lacks",
    "SEEN     time since the last event of the node",
)
_STYLES = {
    Level.OK: "leader",
    Level.DEGRADED: "warning",
    Level.FAILING: "down",
    Level.NO_LEADER: "down",
    Level.SPLIT_BRAIN: "down",
}
_NOTE_WIDTH_MIN = 14
_TIMER_WIDTH = 30
_INDENT = " " * 4
_ELECTIONS_MAX = 2
_PANE_MIN = 5
"""The height of the pane with its title, unless the list above it would get less than `_HAPPENED_MIN`."""
_HAPPENED_MIN = 2
_EMPTY_PANE = 2
"""The height of a pane without output: its title, and a line that says so."""
_PANE_SHARE = 0.4
"""The pane's part of the room under the table. It also gets what the list above it does not need."""


class Look(NamedTuple):
    """What the user has chosen to see."""

    view: str = ""
    """``node``, ``entries``, ``log``, ``votes``, ``raw`` or ``help``; empty for what happened."""
    chosen: int = -1
    """The row number of the selected node; -1 for none."""
    back: int = 0
    """How many lines the user has scrolled the lower part."""
    note: str = ""
    """The text beside the clock, for example that the screen is frozen."""
    entry: int = 0
    """The index of the chosen log entry; 0 for none."""
    controls: tuple[str, ...] = ()
    """The lines above the keys: what the last fault has done, and the keys for faults."""
    wanted: str = ""
    """The view of the log shows only the lines that contain this text."""
    is_typing: bool = False
    """Whether keys edit `wanted`."""


class _Style:
    """Paints a text in a style, or leaves it unchanged on a screen without colours."""

    def __init__(self, *, colour: bool) -> None:
        self._colour = colour

    def __call__(self, text: str, style: str) -> str:
        return paint(text, style) if self._colour else text


def frame(
    scene: Scene, look: Look, columns: int, height: int, *, texts: Sequence[str] = (), colour: bool = False
) -> list[str]:
    """Return the lines of the screen: at most `height`, none longer than `columns`.

    `texts` are log lines or events, for the views that show them.
    """
    if scene.is_asking:  # No node is known to be down yet.
        scene = scene._replace(
            rows=[row if row.is_up else row._replace(mark=" ", state="asking") for row in scene.rows]
        )
    style = _Style(colour=colour)
    top = [*_verdict(scene, look, columns, style), ""]
    if look.view == "entries":
        top += [*log_lines(scene.logs, look.chosen, look.entry, columns, style), ""]
    elif look.view != "help":
        top += [*_table(scene, look, columns, style), *_store(scene, columns, style), *_machines(scene, columns), ""]
    hints = (FILTER_KEYS,) if look.is_typing else (*look.controls, KEYS)
    keys = [fit(one_line(line), columns) for line in hints if line]
    room = max(0, height - len(top) - len(keys))
    below = _below(scene, look, columns, room, texts=texts, style=style)
    padding = [""] * (room - len(below))
    return [*top, *below, *padding, *keys][: max(1, height)]


def _verdict(scene: Scene, look: Look, columns: int, style: _Style) -> list[str]:
    """Return the top lines: the health of the cluster, the advice, and the clock at the end of the last line."""
    verdict = scene.verdict
    clock_text = f"{look.note}  {clock(scene.wall_ms)} UTC".lstrip()
    if scene.is_asking:
        return [fit("Asking the nodes ...", columns), fit(f"{clock_text:>{columns}}", columns)]
    first_row, *further_rows = wrap(
        one_line(f"{verdict.level}  {verdict.text}"), columns, subsequent_indent="     "
    ) or [""]
    width_beside_clock = max(10, columns - len(clock_text) - 6)
    # The advice follows the first line. Its last statement shares a row with the clock, so it gets less width.
    *statements, closing = [one_line(line).strip() for line in verdict.lines()[1:]] or [""]
    advice = [
        row for statement in statements for row in _statement_rows(statement, max(width_beside_clock, columns - 5))
    ]
    *advice_rows, clock_row = [*advice, *_statement_rows(closing, width_beside_clock)]
    # Only the level, such as OK, is coloured.
    level = first_row[: len(verdict.level)]
    rest = first_row[len(verdict.level) :]
    return [
        style(level, _STYLES[verdict.level]) + fit(rest, max(0, columns - len(level))),
        *(fit(line, columns) for line in further_rows),
        *(fit(f"     {line}", columns) for line in advice_rows),
        fit(f"     {fit(clock_row, width_beside_clock):<{width_beside_clock}} {clock_text}", columns),
    ]


def _statement_rows(statement: str, width: int) -> list[str]:
    """Wrap a statement. A command at its end starts a new row instead of being split."""
    if len(statement) <= width:
        return [statement]
    before, verb, command = statement.partition("Run: ")
    return [*wrap(before, width, break_on_hyphens=False), *wrap(verb + command, width, break_on_hyphens=False)]


def _table(scene: Scene, look: Look, columns: int, style: _Style) -> list[str]:
    widths = _widths(scene.nodes, columns)
    lines = [style(fit(f"  {_padded({title: title for title in widths}, widths)}NOTE", columns), "header")]
    for place, node in enumerate(scene.rows):
        line = fit(one_line(f"{node.mark} {_padded(_cells(node, widths), widths)}{node.about}").rstrip(), columns)
        if place == look.chosen:
            lines.append(style(f">{line[1:]}", "chosen"))
        else:
            lines.append(style(line, {"*": "leader", "!": "down", "?": "warning"}.get(node.mark, "")))
    return lines


def _store(scene: Scene, columns: int, style: _Style) -> list[str]:
    """Return the line with the size of the store, if it is known."""
    use = StoreUse.of(node.status for node in scene.nodes)
    if use is None:
        return []
    return [style(fit(f"  store: {use}", columns), "warning" if use.is_nearly_full else "")]


def _machines(scene: Scene, columns: int) -> list[str]:
    texts = machine_texts(node.status for node in scene.nodes)
    return [fit(f"  state machines: {', '.join(texts)}", columns)] if texts else []


def _widths(nodes: Sequence[NodeRow], columns: int) -> dict[str, int]:
    """Return the width of each column before NOTE. A narrow screen drops columns until a note can be read."""
    # A column is at least as wide as its title, NODE or HOST. Without any host name, HOST gets 0, which drops it.
    name_width = min(max([4, *(len(node.name) for node in nodes)]), max(4, columns // 4))
    host_width = min(max([0, *(max(4, len(node.host)) for node in nodes if node.host)]), columns // 3)
    widths = {"NODE": name_width, "HOST": host_width, "STATE": 10, "TERM": 4, "BEHIND": 6, "SEEN": 5}
    if columns >= WIDE:
        widths |= {"VOTED": max(name_width, len("VOTED")), "UP FOR": 7}
    for title in ("SEEN", "BEHIND", "TERM", "HOST"):
        # The mark takes two columns, and so does the gap after each cell.
        note_width = columns - 2 - sum(width + 2 for width in widths.values() if width)
        if note_width < _NOTE_WIDTH_MIN:
            widths[title] = 0
    return {title: width for title, width in widths.items() if width}


def _cells(node: NodeRow, widths: Mapping[str, int]) -> dict[str, str]:
    """Return the text of each column before NOTE, by its title; long names are shortened."""
    status = node.status
    has_ended = node.state in ("DOWN", "stopped", "FAILED", "restarting", "starting")
    return {
        "NODE": fit(node.name, widths["NODE"]),
        "HOST": fit(node.host or "-", widths.get("HOST", 0)),
        "STATE": node.state,
        "BEHIND": text_or_dash(node.behind),
        "SEEN": "-" if node.seen_s is None else duration(node.seen_s),
        "TERM": "-" if status is None else str(status.term),
        "VOTED": "-" if status is None else fit(status.voted_for or "-", widths["NODE"]),
        "UP FOR": "-" if status is None or has_ended else duration(status.uptime_s),
    }


def _padded(cells: Mapping[str, str], widths: Mapping[str, int]) -> str:
    """Return the cells side by side. A long number takes the room that it needs."""
    return "".join(f"{cells[title]:<{width + 1}} " for title, width in widths.items())


# -- the lower part ----------------------------------------------------------------------------------------------------


def _below(scene: Scene, look: Look, columns: int, room: int, *, texts: Sequence[str], style: _Style) -> list[str]:
    """Return the lines under the table, at most `room`."""
    match look.view:
        case "help":
            lines = ["KEYS", *HELP]
        case "node" if look.chosen >= 0:
            lines = _one_node(scene, scene.rows[min(look.chosen, len(scene.rows) - 1)])
        case "votes":
            elections = [row for line in _votes(scene) for row in _wrapped(line, columns)]
            lines = [*elections, "", *_timers(scene.rows)]
        case "log":
            return _log(texts, look, columns, room, style)
        case "raw":
            more = " (up, down: scroll)" if len(texts) >= room else ""
            return [style(fit(f"ALL EVENTS{more}", columns), "header"), *_window(texts, room - 1, look.back, columns)]
        case _:
            return _overview(scene, look, columns, room, style)
    return _scrolled(lines, look.back, columns, room, style)


def _scrolled(lines: Sequence[str], back: int, columns: int, room: int, style: _Style) -> list[str]:
    """Return the first line as a title that counts the hidden lines, and those of the others that fit."""
    title, *body = lines
    height = max(0, room - 1)
    hidden = max(0, len(body) - height)
    above = min(back, hidden)
    counts = {"above: PgUp": above, "below: PgDn": hidden - above}
    if hidden:
        hints = "; ".join(f"{count} more {where}" for where, count in counts.items() if count)
        title = f"{title} ({hints})"
    shown = [fit(line, columns) for line in body[above : above + height]]
    return [style(fit(title, columns), "header"), *shown][:room]


def _window(texts: Sequence[str], room: int, back: int, columns: int) -> list[str]:
    """Return the newest lines that fit, or those `back` lines earlier."""
    end = max(min(room, len(texts)), len(texts) - back)
    return [fit(text, columns) for text in texts[max(0, end - room) : end]] if room > 0 else []


def _log(texts: Sequence[str], look: Look, columns: int, room: int, style: _Style) -> list[str]:
    """Return the view of the log: the lines that contain the wanted text, in upper or lower case."""
    found = [text for text in texts if look.wanted.casefold() in text.casefold()]
    count = f"{len(found)} of {len(texts)} lines"
    if look.is_typing:
        about = f"({count})  /{look.wanted}_"
    elif look.wanted:
        about = f"({count}; Esc: all)  /{look.wanted}"
    else:
        about = "(/: filter; up, down: scroll)" if len(texts) >= room else "(/: filter)"
    rows = [row for text in found[-(room + look.back) :] for row in _wrapped(text, columns)]
    return [style(fit(f"NODE LOGS {about}", columns), "header"), *_window(rows, room - 1, look.back, columns)]


def _wrapped(text: str, columns: int) -> list[str]:
    """Return the rows of a long line. Those after the first are indented."""
    if len(text) <= columns or columns <= len(_INDENT):
        return [text]
    return wrap(text, columns, subsequent_indent=_INDENT, break_on_hyphens=False)


def _overview(scene: Scene, look: Look, columns: int, room: int, style: _Style) -> list[str]:
    """Return the default view: the timeline, an `_explanation` if the screen is tall, and the pane with output.

    There is no pane in the view of the Raft logs, or if the screen is too small.
    """
    # The lines above and below the lower part take about 12 of the `TALL` lines.
    explanation = ["", *_explanation(scene)] if room >= TALL - 12 else []
    pane_height = min(max(_PANE_MIN, int(room * _PANE_SHARE)), room - _HAPPENED_MIN)
    if scene.lines is None or look.view == "entries" or pane_height <= 1:
        return _happened(scene, look, columns, room, extra=explanation, style=style)
    if scene.lines.has_hooks and not scene.lines.output:
        pane_height = _EMPTY_PANE
    timeline = _happened(scene, look, columns, room - pane_height, extra=explanation, style=style)
    if room - len(timeline) > _PANE_MIN:
        timeline.append("")
    title, *lines = _pane(scene.lines, room - len(timeline) - 1)
    return [*timeline, style(fit(title, columns), "header"), *(fit(line, columns) for line in lines)]


def _pane(lines: Lines, count: int) -> list[str]:
    """Return a title and the newest `count` lines of the job and its hooks, or of the nodes' log if there are none."""
    title = "JOB AND HOOK OUTPUT" if lines.has_hooks else "NODE LOGS"
    events = lines.output if lines.has_hooks else lines.log
    texts = [f"  {log_text(each, is_short=True)}" for each in events[-count:]] or ["  no recent lines"]
    return [f"{title} (newest last; l: more)", *texts]


def _happened(scene: Scene, look: Look, columns: int, room: int, *, extra: Sequence[str], style: _Style) -> list[str]:
    """Return what happened, the newest last, and then the `extra` lines: none, or a blank line, a title and a text."""
    lines = [text for each in scene.happened for text in _lines_of(each, columns)]
    room_left = max(0, room - len(extra) - 1)
    back = min(look.back, max(0, len(lines) - room_left))
    end = len(lines) - back
    begin = max(0, end - room_left)
    more = {"older: PgUp": begin, "newer: PgDn": back}
    title = "; ".join(["newest last", *(f"{count} {where}" for where, count in more.items() if count > 0)])
    shown = [style(fit(f"WHAT HAPPENED ({title})", columns), "header"), *lines[begin:end]]
    title_place = 1
    extra = [style(fit(line, columns), "header" if place == title_place else "") for place, line in enumerate(extra)]
    return [*shown, *extra][:room]


def _lines_of(each: Happening, columns: int) -> list[str]:
    """Return one line, or several if the text is long."""
    head = f"  {clock(each.at_ms)}  {each.node:<3} "
    width = max(20, columns - len(head))
    lines = []
    rest = one_line(each.text)
    while len(rest) > width and " " in rest[:width]:
        first = rest[:width].rpartition(" ")[0]
        lines.append(first)
        rest = rest[len(first) + 1 :]
    return [
        fit(f"{head if place == 0 else ' ' * len(head)}{text}", columns) for place, text in enumerate([*lines, rest])
    ]


def _explanation(scene: Scene) -> list[str]:
    """Return what explains the present state best: a failing job, a partition, or the last elections."""
    failed = [node for node in scene.nodes if node.status and node.status.script and node.status.script.output]
    if scene.verdict.level is Level.FAILING and failed:
        node = min(failed, key=_age_of_run)
        run = node.status.script if node.status else None
        assert run is not None, "only nodes with a run are in the list"
        ago = duration(run.ago_ms / 1_000)
        title = f"LAST OUTPUT OF THE JOB ({node.name}, {ago} ago)"
        return [title, f"  {one_line(run.output)}", f"  {run.ending}"]
    if scene.groups:  # The sides of an injected partition.
        return ["NETWORK PARTITION", *(_group(group, scene) for group in scene.groups)]
    return _votes(scene)


def _age_of_run(node: NodeRow) -> float:
    return node.status.script.ago_ms if node.status and node.status.script else float("inf")


def _group(group: Sequence[str], scene: Scene) -> str:
    """Return the line for one side of a partition."""
    count = f"{len(group)} of {len(scene.nodes)}"
    side = "majority" if len(group) >= scene.majority else "minority"
    then = "has quorum and keeps serving" if side == "majority" else "has no quorum"
    return f"  {' - '.join(group):<30}  {side}: {count}, {then}"


def _votes(scene: Scene) -> list[str]:
    """Return the last elections; without a leader, the election in progress and the votes that it needs."""
    if scene.is_asking or scene.verdict.level is not Level.NO_LEADER:
        shown = scene.elections[-_ELECTIONS_MAX:]
        return ["LAST ELECTIONS", *(_election(each.term, one, scene) for each in shown for one in each.candidacies)]
    candidates = [node.name for node in scene.nodes if node.mark == "?"]
    down = [node.name for node in scene.nodes if node.state in ("DOWN", "stopped", "paused", "FAILED")]
    # The newest election, if it has no winner.
    undecided = scene.elections[-1:] if scene.elections and scene.elections[-1].leader is None else []
    return [
        "ELECTION IN PROGRESS",
        f"  candidates: {' '.join(candidates) or '-'}   down: {' '.join(down) or '-'}",
        f"  quorum: {scene.majority} of {scene.voters} votes",
        *(_election(each.term, one, scene) for each in undecided for one in each.candidacies),
    ]


def _election(term: int, candidacy: Candidacy, scene: Scene) -> str:
    took = "" if candidacy.duration_ms is None else f" in {candidacy.duration_ms} ms"
    against = f"   against: {' '.join(candidacy.votes_against)}" if candidacy.votes_against else ""
    cause = election_cause(candidacy.cause)
    outcome = election_outcome(candidacy.outcome)
    if outcome == UNKNOWN:  # A candidate that exits does not report the end of its candidacy.
        present = {
            (node.name, node.status.role, node.status.term) for node in scene.nodes if node.is_up and node.status
        }
        outcome = "asks for votes" if (candidacy.node, Role.CANDIDATE, term) in present else "asked for votes"
    return (
        f"  term {term}  {candidacy.node} {outcome}{took}"
        f"   for: {' '.join(candidacy.votes_for)}{against}   cause: {cause}"
    )


def _timers(nodes: Iterable[NodeRow]) -> list[str]:
    """Return a bar for each election timer: a node that hears no leader stands for election when its bar is full."""
    lines = ["ELECTION TIMERS (full: the node asks for votes)"]
    for node in nodes:
        status = node.status
        if status is None or not node.is_up or not status.election_timeout_ms:
            continue
        share = min(1.0, status.election_timer_ms / status.election_timeout_ms)
        bar = "#" * round(share * _TIMER_WIDTH)
        numbers = f"{status.election_timer_ms} of {status.election_timeout_ms} ms"
        lines.append(f"  {node.name:<4} term {status.term:<5} [{bar:<{_TIMER_WIDTH}}] {numbers}")
    return lines


def _one_node(scene: Scene, node: NodeRow) -> list[str]:
    """Return all that is known of one node, and what happened to it."""
    about = [f"  {node.state}: {one_line(node.about)}"] if node.about else []
    own = [line for each in reversed(scene.happened) if each.node == node.name for line in _lines_of(each, 200)]
    # The first line of `block` only names the node again.
    return [f"NODE {node.name}", *about, *(block(node.status)[1:] if node.status else []), "", *own]
