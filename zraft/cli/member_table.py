"""The table of members that the ``zraft member`` commands print.

It fits the terminal, or 80 columns in a pipe. Names and addresses are never cut, since users copy them. Instead, the
notes move below the table, and then whole columns are left out. Only ``member list`` prints all columns into a pipe,
since scripts read them.
"""

import os
import sys
from collections.abc import Collection

from zraft.cli.common.streams import print_wrapped, terminal_size
from zraft.cli.common.terminal import Line, grid, text_or_dash
from zraft.cli.common.width import width_of
from zraft.text import one_line, wants_colour
from zraft.wire.requests import Member, Members

_HEADERS = ("NODE", "ROLE", "LEADER", "LOG", "ANSWERS", "PEER", "HOST", "NOTE")
_OMISSIONS = ((), ("NOTE",), ("PEER", "NOTE"), ("HOST", "NOTE"), ("PEER", "HOST", "NOTE"))
"""The columns to leave out. The first choice with which the table fits is taken, or else the last."""


def print_members(known: Members, omitted: Collection[str]) -> None:
    """Print the table without some columns. Notes that are omitted there come below it."""
    print("\n".join(_table(known, omitted, colour=wants_colour(sys.stdout.fileno(), os.environ))))
    if "NOTE" in omitted:
        for member in known.members:
            for note in _notes(member, known):
                print_wrapped(one_line(f"{member.node}: {note}"))
    if known.changing:
        print("a membership change is in progress")


def left_out(known: Members) -> list[str]:
    """Return the headers of the columns for which there is no room."""
    columns = terminal_size().columns
    fitting = (each for each in _OMISSIONS if max(map(width_of, _table(known, each))) <= columns)
    return [header for header in next(fitting, _OMISSIONS[-1]) if header in _headers(known)]


def _headers(known: Members) -> list[str]:
    return [header for header in _HEADERS if header != "HOST" or any(each.host for each in known.members)]


def _table(known: Members, omitted: Collection[str], *, colour: bool = False) -> list[str]:
    headers = [header for header in _headers(known) if header not in omitted]
    rows = [Line(tuple(_cells(each, known)[header] for header in headers), _style(each)) for each in known.members]
    return grid(headers, rows, colour=colour, cuts_cells=False)


def _cells(member: Member, known: Members) -> dict[str, str]:
    # A match index of 0 from a silent member means that the leader does not know its log.
    is_log_known = member.match_index or member.answers or member.lost_data
    return {
        "NODE": member.node,
        "ROLE": member.role,
        "LEADER": "yes" if member.leader else "no",
        "LOG": f"{member.match_index if is_log_known else '-'}/{known.last_index}",
        "ANSWERS": "yes" if member.answers else "no",
        "PEER": text_or_dash(member.endpoints and member.endpoints.peer),
        "HOST": text_or_dash(member.host),
        "NOTE": "; ".join(_notes(member, known)),
    }


def _notes(member: Member, known: Members) -> list[str]:
    notes = []
    if member.replaces:
        notes.append(f"replaces {member.replaces}")
    if member.promote == "manual":
        notes.append(f"to promote: zraft member promote {member.node}")
    if member.lost_data:
        notes.append(f"has lost its data: zraft member replace {member.node}")
    if member.too_old:
        notes.append("its zraft is too old for this cluster: install that of the others")
    # Priorities are shown only if they differ.
    if member.priority is not None and len({each.priority for each in known.members} - {None}) > 1:
        notes.append(f"priority {member.priority}")
    if member.drained:
        notes.append(f"drained (to undo: zraft member undrain {member.node})")
    return notes


def _style(member: Member) -> str:
    if member.leader:
        return "leader"
    return "" if member.answers else "down"
