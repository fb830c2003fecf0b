"""``zraft snapshot``: saves the state of a cluster to a file, inspects such a file, and restores a cluster from it.

A node sends its state in *pieces*. Each `BackupPiece` also has `last`, the id of the newest log entry in that state.

A recovery or a restore begins a new *generation* of a cluster. A node *stays out* if it runs but takes no part, as an
old member does after a recovery. Its *rivals* are other generations that have a leader, which is a split brain.
"""

import json
import os
import secrets
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from zraft import named_files
from zraft.admin.backup import fetch_state
from zraft.admin.observe.roles import resolve_role
from zraft.cli.common import durations
from zraft.cli.common.dropped_keys import print_renewals, renewals_as_json
from zraft.cli.common.options import AsJson, ConfigFile, Machines
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import config_here, find_config, load_config, suggesting_stale, unanswered
from zraft.client.transport.status import ask_all, ask_statuses
from zraft.cluster.backup import write_pieces
from zraft.cluster.other_sides import refuse_restore_if_served
from zraft.cluster.recovery import clock_warning
from zraft.cluster.recovery import restore as restore_cluster
from zraft.cluster.run_directory import FILE, MEMBERS, new_run_directory
from zraft.config import Config
from zraft.config.machine_list import Choice, found_in
from zraft.errors import ConfigError, UnfitMachine
from zraft.machines.keys.commands import Key
from zraft.machines.kv import commands as kv
from zraft.machines.kv.store import count_keys
from zraft.machines.registry import DESCRIBERS
from zraft.machines.snapshot_format import Contents, contents
from zraft.raft.types import Snapshot
from zraft.storage import failures, generation_file
from zraft.storage.backup_file import opened, temporary_file
from zraft.storage.filesystem import FileSystem, OsFileSystem
from zraft.storage.snapshots import NewFile
from zraft.storage.write_queue import Draft
from zraft.text import ascii_json
from zraft.wire.requests import BackupPiece
from zraft.wire.sides import main_side
lazy from zraft.node.volume import restoring

app = typer.Typer(help="Back up a cluster, and restore it.", add_completion=False, no_args_is_help=True)

SavedFile = Annotated[
    str,
    typer.Argument(
        metavar="FILE", allow_dash=True, help="Of zraft snapshot save, also in gzip or zstd; - is standard input."
    ),
]
_Fetch = Callable[[Callable[[Iterator[BackupPiece]], BackupPiece]], BackupPiece]
"""`fetch_state` with all arguments but the function that writes."""


@app.command()
@failures.advice_for_command(elsewhere=True)
def save(
    file: Annotated[
        str, typer.Argument(metavar="FILE", allow_dash=True, help="An existing file is replaced; - is standard output.")
    ],
    *,
    node: Annotated[str | None, typer.Option("--node", metavar="NODE", help="Node that sends the state.")] = None,
    stale: Annotated[bool, typer.Option("--stale", help="Save a node's own state; needs no quorum.")] = False,
    config_file: ConfigFile = None,
    timeout: Annotated[
        float,
        typer.Option(
            "--timeout", metavar="SECONDS", parser=durations.seconds(least=0.001), help="Timeout of each request."
        ),
    ] = 5.0,
    as_json: AsJson = False,
) -> None:
    """Save the state of the running cluster to a file.

    The file contains every write acknowledged before the command started. It is replaced only when the new one is
    complete. A pipe or a device gets it once it is complete; until then it is kept in TMPDIR.

    With --stale, the file has what one node knows to be committed: --node, else the node of this host, else the node
    with the most. On a host whose node stays out or is in a split brain, that node sends the state.
    """
    config = find_config(config_file)
    path = named_files.path_of(file)
    fetch = partial(
        fetch_state,
        config,
        node=resolve_role(config, node) if node else _sender(config, is_stale=stale),
        timeout_s=timeout,
        is_stale=stale,
    )
    report_stream = named_files.report_stream(path)
    with failures.as_storage_error("write", named_files.output_name(path)), suggesting_stale("saves", is_stale=stale):
        if named_files.is_stream(path):
            last_piece = _send(path, config.cluster_id, fetch)
        else:
            directory, file_name = _place(named_files.followed(path))
            last_piece = fetch(partial(_write, directory, file_name, config.cluster_id))
    if last_piece.warning:
        print_note(last_piece.warning)
    if path.suffix == ".gz":
        print_note(f"{file} is not compressed; for that: (umask 077; zraft snapshot save - | gzip > FILE)")
    size = last_piece.offset + len(last_piece.data)
    if as_json:
        keys = {
            "file": str(file),
            "node": last_piece.node,
            "index": last_piece.last.index,
            "term": last_piece.last.term,
            "bytes": size,
        }
        print(json.dumps(keys), file=report_stream)
    else:
        print(
            f"saved the state up to entry {last_piece.last.index} of term {last_piece.last.term}"
            f" from {last_piece.node}: {size:,} bytes",
            file=report_stream,
        )


@app.command()
@failures.advice_for_command()
def inspect(file: SavedFile, as_json: AsJson = False) -> None:
    """Check a snapshot file and show its contents.

    The snapshots in a node's data directory have the same format.

    Exit code 5: the file is damaged.
    """
    with opened(named_files.path_of(file)) as saved:
        cluster_id = saved.cluster_id
        snapshot = saved.snapshot
        found = contents(saved.pieces(), {kv.MACHINE: count_keys})
    if as_json:
        print(ascii_json(msgspec.json.format(msgspec.json.encode(_as_keys(cluster_id, snapshot, found)), indent=2)))
        return
    members = snapshot.membership
    print(f"cluster   {cluster_id:016x}")
    last = snapshot.last
    print(f"up to     entry {last.index} of term {last.term}, cluster time {snapshot.time_ms / 1e3:.3f} s")
    for role, nodes in (("voters", members.voters), ("outgoing", members.outgoing), ("learners", members.learners)):
        if nodes:
            print(f"{role:<9} {', '.join(nodes)}")
    print(f"sessions  {found.sessions:,}")
    for name, size in found.machines.items():
        count = found.counts.get(name)
        noun = "key" if count == 1 else "keys"
        keys = "" if count is None else f", {count:,} {noun}"
        print(f"machine   {name}: {size:,} bytes{keys}")
    print(f"sha256    {snapshot.sha256.hex()}, of {snapshot.size:,} bytes, verified")


@app.command()
@failures.advice_for_command(elsewhere=True)
def restore(
    file: SavedFile,
    *,
    directory: Annotated[
        Path | None,
        typer.Option(
            "--dir",
            metavar="DIR",
            help="New run directory; with --config: where to write the data, default storage.directory.",
        ),
    ] = None,
    config_file: Annotated[
        Path | None, typer.Option("--config", metavar="FILE", help="Configuration of the new cluster.")
    ] = None,
    nodes: Annotated[
        int | None,
        typer.Option("--nodes", "-n", metavar="N", help="Number of nodes, 1 to 9, default 3; not with --config."),
    ] = None,
    machines: Machines = None,
    as_json: AsJson = False,
) -> None:
    """Create a new cluster from a snapshot file.

    Without --config, the command makes a run directory, as zraft cluster up does. With --config, it writes the data
    directories of all nodes. The configuration must then have a new cluster.id or cluster.name. Directories must be
    empty. With discovery.dns, it writes those of discovery.expect identical replicas.

    In the directory of a member, the command first asks the other members, and refuses if they still serve.

    A new run directory gets the state machines of --machine, and those of the cluster here whose data is in FILE.

    Terms (and so fencing tokens) and revisions leap to the time in microseconds, at least 1,000,000 above those in
    FILE. So none is used twice, if the clock is roughly right. Client sessions of the old cluster are ended.

    All client keys are dropped, since a backup lacks later revocations. The command prints how to renew each.

    The new cluster is not started.
    """
    with opened(named_files.path_of(file)) as saved, ExitStack() as stack:
        # Each branch settles the new cluster's configuration, the place for its data, and the command that starts it.
        if config_file is not None or os.environ.get("ZRAFT_DISCOVERY_DNS"):
            config = load_config(config_file)
            if nodes is not None:
                instead = "set discovery.expect" if config.discovery.dns else f"{config_file} lists its nodes"
                raise ConfigError(f"--nodes is for a new run directory; {instead}")
            if machines:
                raise ConfigError(
                    "--machine is for a new run directory; name the class in machines of the configuration"
                )
            place = directory or Path(config.storage.directory)
            _ask_members(config, place)
            start_command = f"zraft cluster up --config {config_file}"
            if config.discovery.dns is not None:
                config = stack.enter_context(restoring(config, place))
                start_command = "zraft node run, in each replica"
        elif directory is not None:
            if (directory / MEMBERS).exists() and (directory / FILE).exists():  # It is that of a member.
                _ask_members(load_config(directory / FILE))
            config = stack.enter_context(
                new_run_directory(directory, nodes, _with_local_machines(Choice.of(machines), saved.pieces()))
            )
            place = Path(config.storage.directory)
            start_command = f"zraft cluster up --dir {directory}"
        else:
            raise ConfigError(
                "no place for the new cluster; name a run directory with --dir, or a configuration with --config"
            )
        try:
            snapshot, dropped_keys = restore_cluster(saved, config, place.absolute())
        except UnfitMachine:
            _refuse_unnamed(saved.path, config, saved.pieces())
            raise
    if warning := clock_warning(saved.snapshot.last.term):
        print(f"zraft: warning: {warning}", file=sys.stderr)
    must_move_data = place.absolute() != Path(config.storage.directory)
    if as_json:
        _print_restored(config, snapshot, place, dropped_keys)
        return
    noun = "nodes" if len(config.nodes) > 1 else "node"
    print(
        f"restored cluster {config.cluster_id:016x} with {len(config.nodes)} {noun} from"
        f" entry {saved.snapshot.last.index} of cluster {saved.cluster_id:016x};"
        f" it continues after entry {snapshot.last.index} in term {snapshot.last.term + 1}"
    )
    if must_move_data:
        print(f"move each node's directory from {place} to {config.storage.directory}, where the node expects it")
    print(f"start it with: {start_command}")
    _print_dropped(config, dropped_keys)
    if config.hooks.leader is None:
        print_note("a backup has no job and no hooks; if the old cluster had any, set them again at the start")


def _ask_members(config: Config, place: Path | None = None) -> None:
    """Refuse to replace the data of a member whose cluster still serves. Data may go to any other `place`."""
    if place is not None and place.resolve() != Path(config.storage.directory).resolve():
        return
    for warning in refuse_restore_if_served(config):
        print_note(warning)


def _sender(config: Config, *, is_stale: bool) -> str | None:
    """Return the node whose state to save if none is named; None for the leader.

    With `is_stale`, that is the node with the highest commit index, preferably on this host. Otherwise a node of this
    host is chosen only if it stays out after a recovery, or is in a split brain.
    """
    here = [node.id for node in config.nodes if os.path.isdir(config.data_directory(node.id))]
    if is_stale:
        answers = ask_all(config)[1]
        # `main_side` keeps the statuses of one generation, since the indexes of two cannot be compared.
        candidates = main_side(answers.get(node) for node in here) or main_side(answers.values())
        if not candidates:
            raise unanswered(config)
    else:
        # Only a node that has recorded something about generations can stay out or have rivals.
        with_generation_file = [
            node for node in here if os.path.exists(config.data_directory(node) / generation_file.NAME)
        ]
        own = main_side(ask_statuses(config, with_generation_file).values()) if with_generation_file else []
        is_apart = all((each.stays_out and not each.other_founding) or each.rivals for each in own)
        candidates = own if is_apart else []
    if candidates:
        return max(candidates, key=lambda each: (not each.stays_out, each.commit_index)).node
    return None


def _refuse_unnamed(file: Path, config: Config, pieces: Iterator[bytes]) -> None:
    """Raise `UnfitMachine` if the pieces of a snapshot have a machine for which no class is named."""
    for name in contents(pieces, {}).machines:
        if name not in DESCRIBERS and name not in config.machines:
            raise UnfitMachine(
                f"{file}: has the state machine {name!r};"
                f" name its class with --machine {name}=MODULE:CLASS, or in machines of the configuration"
            )


def _with_local_machines(choice: Choice, pieces: Iterator[bytes]) -> Choice:
    """Return `choice`, extended by those machines of the cluster here whose state is in the snapshot's `pieces`."""
    here = config_here()
    if here is None or not here.machines:
        return choice
    saved_machines = contents(pieces, {}).machines
    machines = {name: class_path for name, class_path in here.machines.items() if name in saved_machines}
    config_directory = os.path.dirname(here.path)
    if machines:
        return choice.after(machines, [*here.modules.path, *found_in(Path(config_directory), machines)])
    return choice


def _print_dropped(config: Config, dropped_keys: list[Key]) -> None:
    if not dropped_keys:
        return
    when = "once the cluster has a secret" if config.security.secret_file is None else "after the start"
    print(f"dropped all client keys, since some may be revoked by now; {when}, renew those that are in use:")
    print_renewals(config, dropped_keys)
    if config.security.secret_file is None:
        print_note("the new cluster has no secret, so it asks for no keys; to give it one, see zraft help security")


def _print_restored(config: Config, snapshot: Snapshot, place: Path, dropped_keys: list[Key]) -> None:
    keys = {
        "cluster_id": f"{config.cluster_id:016x}",
        "index": snapshot.last.index,
        "term": snapshot.last.term,
        "directories": {node.id: str(place.absolute() / node.id) for node in config.nodes},
        "dropped_keys": renewals_as_json(config, dropped_keys),
    }
    print(json.dumps(keys, indent=2))


def _send(path: Path, cluster_id: int, fetch: _Fetch) -> BackupPiece:
    """Write a backup to a stream; return its last piece.

    It goes to a temporary file first, because an interrupted transfer starts again, and a stream cannot be rewound.
    """
    with named_files.open_stream(path) as stream, ExitStack() as stack:
        if stream.isatty():
            raise ConfigError(f"{named_files.output_name(path)}: is a terminal; name a file, or use a pipe")
        with temporary_file() as file:
            last = fetch(partial(write_pieces, file, cluster_id))
            # The copy is made outside this block, so that an error of the stream is not blamed on TMPDIR.
            whole = stack.enter_context(open(os.dup(file.fileno()), "rb"))
        whole.seek(0)
        shutil.copyfileobj(whole, stream)
        stream.sync()
    return last


def _place(file: Path) -> tuple[FileSystem, str]:
    """Return the directory and the name of the file to write; raise `ConfigError` if there can be no such file."""
    if file.is_dir():
        raise ConfigError(f"{file}: is a directory; name a file")
    if not file.parent.is_dir():
        raise ConfigError(f"{file.parent}: no such directory; make it first, or name another file")
    return OsFileSystem(file.parent), file.name


def _write(fs: FileSystem, name: str, cluster_id: int, arriving: Iterator[BackupPiece]) -> BackupPiece:
    """Write the pieces to a file as they arrive; return the last one."""
    piece = next(arriving)
    draft = Draft(piece.last, piece.time_ms, piece.membership)
    # A random name, so that two commands never write to the same file.
    new = NewFile(fs, name, f".{name}.{secrets.token_hex(4)}.part", cluster_id, draft)
    try:
        new.write(piece.data)
        for piece in arriving:
            new.write(piece.data)
        new.finish()
    finally:
        new.drop()  # Removes the temporary file, unless it was finished.
    return piece


def _as_keys(cluster_id: int, snapshot: Snapshot, found: Contents) -> dict[str, Any]:
    return {
        "cluster_id": f"{cluster_id:016x}",
        "index": snapshot.last.index,
        "term": snapshot.last.term,
        "time_ms": snapshot.time_ms,
        "membership": msgspec.to_builtins(snapshot.membership),
        "sessions": found.sessions,
        "machines": found.machines,
        "keys": found.counts.get(kv.MACHINE, 0),
        "bytes": snapshot.size,
        "sha256": snapshot.sha256.hex(),
    }
