"""``zraft log``: prints the replicated log, and checks a data directory for damage.

``show`` reads the log from a running node or from a data directory. ``verify`` reads a data directory only. Neither
takes the lock of the directory, so both work while its node runs.
"""

import json
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import msgspec
import typer

from zraft import config as configuration
from zraft.admin.observe.roles import resolve_role
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.streams import say
from zraft.cli.common.target import chosen, config_here, find_config
from zraft.client.transport.status import ask_nodes, read_status
from zraft.config import Config
from zraft.errors import ConfigError, NotFound, StorageError, Unavailable
from zraft.machines.registry import DESCRIBERS, mount
from zraft.raft.types import EntryId
from zraft.replica.log_text import view
from zraft.storage import failures
from zraft.storage.filesystem import FileSystem, OsFileSystem
from zraft.storage.recovery import read_log
from zraft.storage.segments import LOCK_NAME
from zraft.storage.verify import Findings, Problem
from zraft.storage.verify import verify as verify_storage
from zraft.system import family, procfs
from zraft.text import ascii_json, one_line
from zraft.wire.requests import EntryView, Status, StatusRequest
from zraft.wire.script_lease import kind_word

app = typer.Typer(help="Print the replicated log, or check it for damage.", add_completion=False, no_args_is_help=True)

_ENTRIES_PER_REQUEST = 500
_READINGS_MAX = 5
"""How often a directory is read while its node writes to it, before a problem counts as damage."""


@app.command()
def show(
    target: Annotated[str, typer.Argument(metavar="NODE|DIR", help="A running node, or a node's data directory.")],
    *,
    first: Annotated[int | None, typer.Option("--from", min=1, metavar="I", help="Index of the first entry.")] = None,
    last: Annotated[int | None, typer.Option("--to", min=1, metavar="J", help="Index of the last entry.")] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print log entries, oldest first.

    Use it to see which writes a node has in its Raft log. Each line has index@term, kind, cluster time in seconds, and
    content. Entries of a running node are marked with * when they are committed and applied. In JSON, the kind job is
    called office.

    A data directory is only read, and its node may run. If it is not of the cluster here, name its configuration too,
    to see commands of your own state machines as text.

    Exit code 1: there is no such entry. Exit code 5: the directory is damaged; intact entries before the damage are
    printed.
    """
    if first is not None and last is not None and first > last:
        raise ConfigError(f"--from {first} --to {last}: the first entry comes after the last")
    source = _open_source(target, config_file, timeout)
    log = source.log
    # The part of the requested range that the log has.
    first_shown = max(first or log.first, log.first)
    last_shown = min(last or log.last, log.last)
    is_empty = first_shown > last_shown
    if source.damage and is_empty:
        raise _incomplete(source)
    if (first or last) and is_empty:
        have = f"its log has {log.first} to {log.last}" if log.last >= log.first else "its log is empty"
        raise NotFound(f"{log.name}: no entry from {first or log.first} to {last or 'the last'}; {have}")
    if (first or 1) < log.first:
        print(f"zraft: note: entries before {log.first} are in a snapshot, and no longer in the log", file=sys.stderr)
    entries = source.entries(first_shown, last_shown)
    if as_json:
        _print_json(entries, log.knows_applied)
    else:
        _print_text(entries, log)
    if source.damage:
        raise _incomplete(source)


@app.command()
def verify(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="A node's data directory.")], as_json: AsJson = False
) -> None:
    """Check a data directory for damage.

    It reads every header, slot and write of the log, the vote and the term, and every byte of the snapshots. It
    prints what it finds, and where, and changes nothing.

    Exit code 1: there is no log. Exit code 5: something is damaged.
    """
    _check_exists(directory, "name a node's data directory (storage.directory/NODE)")
    found = verify_directory(directory)
    if as_json:
        print(ascii_json(msgspec.json.format(msgspec.json.encode(findings_as_json(found)), indent=2)))
    else:
        for line in findings_as_text(found):
            print(one_line(line))
    if found.damage:
        places = "1 place is" if len(found.damage) == 1 else f"{len(found.damage)} places are"
        raise StorageError(f"{directory}: {places} damaged, see above; nothing was changed")


# -- where the entries come from ---------------------------------------------------------------------------------------


class Log(NamedTuple):
    """Which entries a log has."""

    name: str
    """Its node or directory."""
    first: int
    """Its first entry; earlier ones are in a snapshot."""
    last: int
    knows_applied: bool
    """Whether it is known which entries are committed and applied: true for a node, false for a data directory."""


class _Source(NamedTuple):
    """A log, and how to read its entries."""

    log: Log
    entries: Callable[[int, int], Iterator[EntryView]]
    """Yields the entries between two indices, both included and both in the log, oldest first."""
    damage: str = ""
    """Where and why the log ends too early; empty if it is complete as far as is known."""


def _open_source(target: str, config_file: Path | None, timeout_s: float) -> _Source:
    """Return the log of the node or directory `target`. A word that could be either means the node."""
    if "/" in target or target in (".", ".."):
        return _directory_source(Path(target), config_file)
    try:
        config = find_config(config_file)
        (node,) = chosen(config, [target if Path(target).is_dir() else resolve_role(config, target)])
    except ConfigError, Unavailable:
        if Path(target).is_dir():
            return _directory_source(Path(target), config_file)
        raise
    return _node_source(config, node, timeout_s)


def _incomplete(source: _Source) -> StorageError:
    return StorageError(f"{source.damage}; zraft log verify says what is missing")


def _node_source(config: Config, node: str, timeout_s: float) -> _Source:
    status = _ask(config, node, timeout_s, 0, 0)  # Without entries.
    log = Log(node, status.first_index, status.last_index, True)
    return _Source(log, partial(_fetch_entries, config, node, timeout_s))


def _fetch_entries(config: Config, node: str, timeout_s: float, first: int, last: int) -> Iterator[EntryView]:
    for begin in range(first, last + 1, _ENTRIES_PER_REQUEST):
        yield from _fetch_range(config, node, timeout_s, begin, min(begin + _ENTRIES_PER_REQUEST - 1, last))


def _fetch_range(config: Config, node: str, timeout_s: float, first: int, last: int) -> list[EntryView]:
    """Return the entries from `first` to `last`.

    A node returns the newest entries first, and perhaps fewer than requested. So this works backwards, in several
    requests if necessary. Entries that the node has compacted in the meantime are missing.
    """
    found: list[EntryView] = []
    while first <= last:
        status = _ask(config, node, timeout_s, last - first + 1, last)
        views = [each for each in status.log if first <= each.index <= last]
        if not views:
            break
        found += views
        last = views[-1].index - 1
    return found[::-1]


def _ask(config: Config, node: str, timeout_s: float, count: int, until: int) -> Status:
    """Return a node's status with `count` log entries up to the index `until`, or raise `Unavailable`."""
    request = partial(StatusRequest, log=count, until=until)
    reply = ask_nodes(config, request, nodes=[node], timeout_s=timeout_s)[node]
    status = None if reply is None else read_status(reply.result)
    if status is None:
        raise Unavailable(
            f"{node} does not answer ({config.source}); start it, or read its data directory on its host:"
            f" zraft log show {config.data_directory(node)}"
        )
    return status


def _describers_here(directory: Path) -> Mapping[str, Callable[[bytes], str]]:
    """Return the functions that turn commands into text, by state machine.

    They include the user's machines only if `directory` belongs to a node of the cluster here.
    """
    here = config_here()
    if here is not None and Path(here.storage.directory).resolve() == directory.resolve().parent:
        try:
            return mount(here)[1]  # `mount` loads the state machines, and returns them and their describers.
        except ConfigError as error:
            say(f"note: your own commands are not shown as text: {error}")
    return DESCRIBERS


def _directory_source(directory: Path, config_file: Path | None) -> _Source:
    _check_exists(directory, "name a node, or a node's data directory")
    describers = _describers_here(directory) if config_file is None else mount(configuration.load(config_file))[1]
    found, damage = read_directory(directory, read_log)

    def entries(first: int, last: int) -> Iterator[EntryView]:
        for entry in found.entries[first - found.first_index : last - found.first_index + 1]:
            # False: a directory does not tell which entries are committed.
            yield view(entry, False, describers)

    return _Source(Log(str(directory), found.first_index, found.next_index - 1, False), entries, damage)


# -- data directories --------------------------------------------------------------------------------------------------


def _check_exists(directory: Path, advice: str) -> None:
    with failures.as_storage_error("read", str(directory)):
        if not directory.is_dir():
            raise NotFound(f"{directory}: no such directory; {advice}")


@failures.advice_for_command()
def read_directory[Found](directory: Path, read: Callable[[FileSystem], Found]) -> Found:
    """Return what `read` returns for a data directory; print a note if its node runs.

    While the node writes to the directory, it may look damaged. So `read` is repeated when it fails, up to
    `_READINGS_MAX` times in all.

    Raises
    ------
    StorageError
        The last call of `read` failed.
    """
    fs = OsFileSystem(directory, writable=False)
    process = lock_holder(directory)
    if process is None:
        return read(fs)
    print(f"zraft: note: {directory} is in use (pid {process}): it may have changed since it was read", file=sys.stderr)
    for _ in range(_READINGS_MAX - 1):
        try:
            return read(fs)
        except StorageError:
            continue
    return read(fs)


@failures.advice_for_command()
def verify_directory(directory: Path) -> Findings:
    """Return what is found in a data directory.

    If its node runs, the directory is read several times, and only problems found each time count as damage.

    Raises
    ------
    NotFound, StorageError
        As `storage.verify.verify` does.
    """
    fs = OsFileSystem(directory, writable=False)
    found = verify_storage(fs)
    process = lock_holder(directory)
    if process is None:
        return found
    print(
        f"zraft: note: {directory} is in use (pid {process}): an incomplete write at the end may still be in progress",
        file=sys.stderr,
    )
    lasting_damage = found.damage
    for _ in range(_READINGS_MAX - 1):
        if not lasting_damage:
            break
        found = verify_storage(fs)
        lasting_damage = [problem for problem in lasting_damage if problem in found.damage]
    found.damage = lasting_damage
    return found


def lock_holder(directory: Path) -> int | None:
    """Return the pid of the process that has locked a data directory, or None; it does not take the lock itself."""
    try:
        inode = os.stat(directory / LOCK_NAME).st_ino
        pid = int((directory / LOCK_NAME).read_text())
        holds = procfs.holds_lock(pid, inode)
        # `holds` is None if the system cannot tell. It is then enough that the process exists.
        return pid if holds or (holds is None and pid > 0 and family.exists(pid)) else None
    except OSError, ValueError, OverflowError:
        return None


# -- output ------------------------------------------------------------------------------------------------------------


def _print_text(entries: Iterable[EntryView], log: Log) -> None:
    width = len(f"{log.last}@{log.last}")
    for entry in entries:
        mark = "*" if entry.committed else " "
        name = f"{entry.index}@{entry.term}"
        line = f"{mark} {name:<{width}}  {kind_word(entry.kind):<10}  {entry.time_ms / 1_000:>12.3f}  {entry.text}"
        print(one_line(line))


def _print_json(entries: Iterable[EntryView], knows_applied: bool) -> None:
    """Print a JSON array entry by entry, so that a long log needs little memory."""
    separator = "["
    for entry in entries:
        shown = {
            "index": entry.index,
            "term": entry.term,
            "kind": entry.kind,
            "time_ms": entry.time_ms,
            "text": entry.text,
            "applied": entry.committed if knows_applied else None,
        }
        print(separator + json.dumps(shown))
        separator = ","
    print("]" if separator == "," else "[]")


def findings_as_json(found: Findings) -> dict[str, Any]:
    """Return the object that ``zraft log verify --json`` prints."""
    acknowledged = found.acknowledged
    return {
        "directory": found.directory,
        "cluster_id": None if found.cluster_id is None else f"{found.cluster_id:016x}",
        "node": found.node,
        "disk_id": found.disk_id,
        "term": found.hard_state.term,
        "voted_for": found.hard_state.voted_for,
        "first_index": found.base.index + 1,
        "last_index": found.last.index,
        "last_term": found.last.term,
        "acknowledged": None
        if acknowledged is None
        else {
            "term": acknowledged.hard_state.term,
            "vote": acknowledged.hard_state.voted_for,
            "last_index": acknowledged.last.index,
            "last_term": acknowledged.last.term,
        },
        "segments": [msgspec.to_builtins(segment) for segment in found.segments],
        "snapshots": [
            {
                "file": each.file,
                "size": each.size,
                "index": None if each.last is None else each.last.index,
                "term": None if each.last is None else each.last.term,
                "intact": each.intact,
            }
            for each in found.snapshots
        ],
        "damage": [msgspec.to_builtins(problem) for problem in found.damage],
        "notes": [{"file": note.file, "offset": note.offset, "what": note.what} for note in found.notes],
    }


def findings_as_text(found: Findings) -> Iterator[str]:
    """Yield lines: node, term and log, then each file, then notes, damage and advice."""
    if found.cluster_id is not None:
        yield f"node {found.node} of cluster {found.cluster_id:016x}, disk_id {found.disk_id}"
    vote = f"vote for {found.hard_state.voted_for}" if found.hard_state.voted_for else "no vote"
    yield f"term {found.hard_state.term}, {vote}"
    if found.last.index > found.base.index:
        yield f"log of entries {found.base.index + 1} to {_id_text(found.last)}"
    else:
        yield f"log without entries after {_id_text(found.base)}"
    acknowledged = found.acknowledged
    if acknowledged is not None:
        yield f"acknowledged at least up to {_id_text(acknowledged.last)}, in term {acknowledged.hard_state.term}"
    for segment in found.segments:
        begins = "" if segment.first_index is None else f", from entry {segment.first_index}"
        content = f": {segment.turns} writes, {segment.entries} entries{begins}" if segment.state == "in use" else ""
        yield f"  {segment.file}  {segment.state}{content}"
    for each in found.snapshots:
        what = "unreadable" if each.last is None else f"state up to entry {_id_text(each.last)}"
        yield f"  {each.file}  {what}, {each.size:,} bytes{', intact' if each.intact else ''}"
    for note in found.notes:
        yield f"note: {_problem_text(note)}"
    for problem in found.damage:
        yield f"damaged: {_problem_text(problem)}"
    for advice in dict.fromkeys(problem.advice for problem in found.damage if problem.advice):
        yield f"what to do: {advice}"
    if not found.damage:
        yield "no damage found"


def _problem_text(problem: Problem) -> str:
    where = problem.file if problem.offset is None else f"{problem.file}: at offset {problem.offset}"
    return f"{where}: {problem.what}"


def _id_text(id: EntryId) -> str:
    return f"{id.index}@{id.term}"
