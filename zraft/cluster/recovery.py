"""A new cluster from what is left of an old one: a saved snapshot (`restore`), or the best log (`recover`).

``zraft snapshot restore`` writes the data directories of a new cluster, all with the state of a saved snapshot.

``zraft cluster recover`` continues a cluster that has lost its quorum for good, with one of its nodes as the only
member. All entries of that survivor are kept, since it is unknown whether the last ones were committed. Entries that it
does not have are lost, even if they were acknowledged. The other nodes join again without data.

**Old data is never changed.** A new data directory is written completely next to the old one, and renamed at the end.
A recovery sets the old directories of all members aside: it renames them, and deletes none.

**Numbers leap.** The old cluster may have given out higher terms, indexes and revisions than the surviving data shows.
Clients use these as fencing tokens, so none may be given out twice. All three therefore jump to one number, the
*target*: the present time in microseconds since 1970. No cluster commits a million changes per second, so the clock is
ahead of every number that was used. That is why this module compares terms with times; see `zraft.machines.leap`.

**Sessions.** A restored cluster has another cluster id, so no client of the old cluster can use its session there: all
sessions are ended. A recovered cluster keeps its id, and clients repeat open requests under their old sessions. These
are kept, so that a command that the survivor has applied is answered and not applied again. Without the leap of the
index, the number of a session that was registered in a lost entry could be given to another client.

**Client keys are dropped**, since the revocation of one may be among the lost entries. A recovery keeps those that the
operator names.

**A recovery begins a new generation** of the cluster, whose nodes refuse to work with those of the old one. That is
needed because members that were believed lost may come back; see
`zraft.replica.membership.generations`. The survivor also gets a new disk_id, and has no members but itself. The nodes
of one generation are a *side*. Each data directory has a generation file, whose content is a `Mark`. That names its own
generation, the members of earlier ones (`former`), and the newest other generation that it has seen with a leader
(`rival`).

**Only the operator chooses between two foundings.** Nodes without data may have founded the cluster again while the
survivor was down; see `zraft.replica.membership.foundings`. Nothing in the logs says whose data matters.

**A crash never leaves two clusters.** The steps of a recovery are ordered so that a crash between two of them leaves
either a cluster without a quorum or the new one. Before any old directory is renamed, the configuration is changed
to name only the survivor, as a node that joins. So no node that finds its data directory missing bootstraps a
cluster of its own.
"""

import os
import secrets
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import ExitStack
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import msgspec

from zraft.config import Config, node_list
from zraft.config.edit import keep_copy
from zraft.config.members import with_members
from zraft.errors import ConfigError, InvalidRequest, NotFound, StorageError
from zraft.hooks.stop_file import carry_over
from zraft.machines.keys.commands import Key
from zraft.machines.leap import leap_target, new_generation
from zraft.machines.registry import mount
from zraft.machines.state import Machines
from zraft.raft.types import (
    Endpoints,
    Entry,
    EntryId,
    EntryKind,
    Membership,
    NodeId,
    Snapshot,
    Term,
    decode_membership,
)
from zraft.replica.membership.foundings import is_in_every_quorum, shows_commit
from zraft.storage import data_directory, failures, generation_file, snapshots
from zraft.storage.data_directory import RECOVERING, RESTORING, create_from_snapshot, describe_snapshot
from zraft.storage.filesystem import FileSystem, OsFileSystem
from zraft.storage.recovery import Recovery
from zraft.storage.segments import LOCK_NAME, serial_of
from zraft.storage.snapshots import DIRECTORY, SavedFile, file_name
from zraft.storage.verify import verify
from zraft.storage.write_queue import Draft
from zraft.wire.generations import UNMARKED, Mark, MemberHost

CLOCK_US_MIN = 1_767_225_600_000_000
"""The beginning of 2026. A clock before that was never set."""
CLOCK_SKEW_US = 60_000_000
"""How far the clock may be behind the last leap without a warning."""

# -- the surviving data directories ------------------------------------------------------------------------------------


class Survivor(msgspec.Struct):
    """The data directory of one stopped node."""

    node: NodeId
    directory: Path
    fs: OsFileSystem
    """Open and locked."""
    damage: str = ""
    """Why it cannot be read; the fields below are meaningless then."""
    lost: EntryId = EntryId(0, 0)
    """The last entry that the node had acknowledged, if its log ends before that; else (0, 0)."""
    disk_id: str = ""
    term: Term = 0
    """The newest term that the node has seen."""
    last: EntryId = EntryId(0, 0)
    """The last entry of its log.

    The log with the highest one has all entries that any of the logs knows to be committed (paper §5.4.1).
    """
    entries: list[Entry] = []
    """The entries that its log still has."""
    snapshot: Snapshot | None = None
    """Its newest intact snapshot."""
    membership: Membership | None = None
    """The membership at the end of the node's log; None for the bootstrap membership."""
    mark: Mark = UNMARKED
    """The content of its generation file."""
    is_mark_damaged: bool = False
    """Whether that file cannot be read."""
    has_data: bool = False
    """Whether its log shows that an entry was committed."""

    @property
    def disk_ids(self) -> Mapping[NodeId, str]:
        """The data directories that its log registers."""
        return self.membership.disk_ids if self.membership else {}

    def is_apart_from(self, other: Survivor) -> bool:
        """Return whether two logs are of different foundings, so that their terms and indexes cannot be compared."""
        if not (self.disk_ids and other.disk_ids):
            return False
        return not (self._would_follow(other) or other._would_follow(self))

    def _would_follow(self, other: Survivor) -> bool:
        theirs = other.disk_ids.values()
        return self.disk_id in theirs or is_in_every_quorum(theirs, self.membership or Membership(()))

    @property
    def is_short(self) -> bool:
        """Whether its log can be read but has lost acknowledged entries. Such a node neither votes nor is elected."""
        return bool(self.lost.index)

    @property
    def is_whole(self) -> bool:
        """Whether its node can start and vote; it does not start if its log is older than the term of its snapshot."""
        is_older = self.snapshot is not None and self.snapshot.last.term > self.term
        return not self.damage and not self.is_short and not is_older

    @property
    def can_go_on(self) -> bool:
        """Whether its node counts for a quorum that makes a recovery needless."""
        return self.is_whole and not self.mark.is_superseded and not self.is_mark_damaged

    @property
    def loss(self) -> str:
        """The acknowledged entries that a short log has lost, such as ``entries 10..12``."""
        term, index = self.lost
        if index <= self.last.index:
            return f"entries up to {index} of term {term}"
        return f"entries {self.last.index + 1}..{index}"


def find(config: Config, progress: Callable[[str], None]) -> list[Survivor]:
    """Read and lock the data directories of all nodes of `config` that are on this host.

    Raises
    ------
    ConfigError
        A node is running.
    StorageError
        A directory cannot be accessed.
    """
    found = []
    for node in config.nodes:
        directory = config.data_directory(node.id)
        with failures.as_storage_error("read", str(directory)):
            fs = OsFileSystem(directory)
            if not directory.is_dir() or not any(serial_of(name) for name in fs.list()):
                continue
            if not fs.lock(LOCK_NAME):
                raise ConfigError(
                    f"{node.id} is running with the data in {directory}; stop all nodes first: zraft cluster down"
                )
            found.append(read_survivor(fs, directory, config.cluster_id, node.id, progress))
    return found


def read_survivor(
    fs: OsFileSystem, directory: Path, cluster_id: int, node: NodeId, progress: Callable[[str], None]
) -> Survivor:
    """Read one data directory. Damage is not raised, but recorded in the result."""
    survivor = Survivor(node, directory, fs)
    try:
        found = Recovery(fs, cluster_id, node, progress).run()
    except StorageError as error:
        survivor.damage = str(error)
        return survivor
    if found.last is None:
        survivor.damage = f"{directory}: the log was created but never written to"
        return survivor
    try:
        survivor.mark = generation_file.read(fs, Mark.decode) or UNMARKED
    except StorageError:
        survivor.is_mark_damaged = True  # `losses` says so. The term still tells how new the generation was.
    replay = found.replay
    survivor.disk_id = found.last.disk_id
    survivor.term = found.hard_state.term
    survivor.entries = replay.entries
    survivor.last = replay.entries[-1].id if replay.entries else replay.base  # The base precedes the first entry.
    survivor.snapshot = snapshot = newest_snapshot(fs, cluster_id)
    if replay.base.index and (snapshot is None or snapshot.last.index < replay.base.index):
        survivor.damage = (
            f"{directory}: the log starts after entry {replay.base.index}, but no intact snapshot covers it"
        )
        return survivor
    if snapshot is not None and _replaces_log(snapshot, survivor):
        survivor.entries = []
        survivor.last = snapshot.last
    if survivor.last < found.acknowledged:
        survivor.lost = found.acknowledged
    committed = found.newest_slot.committed.index if found.newest_slot else 0
    survivor.has_data = bool(committed or snapshot) or shows_commit(survivor.entries)
    membership_entries = [entry for entry in survivor.entries if entry.kind == EntryKind.MEMBERSHIP]
    if membership_entries:
        survivor.membership = decode_membership(membership_entries[-1].data)
    elif snapshot is not None:
        survivor.membership = snapshot.membership
    elif replay.mark is not None:  # This is no generation `Mark`, but the log's record of its newest snapshot.
        survivor.membership = decode_membership(replay.mark.membership)
    return survivor


def _replaces_log(snapshot: Snapshot, survivor: Survivor) -> bool:
    """Return whether the node received this snapshot, but exited before it restarted its log after it (paper §7)."""
    if snapshot.last.index > survivor.last.index:
        return True
    if not survivor.entries or snapshot.last.index < survivor.entries[0].index:
        return False
    return survivor.entries[snapshot.last.index - survivor.entries[0].index].id != snapshot.last


def newest_snapshot(fs: FileSystem, cluster_id: int) -> Snapshot | None:
    """Return the newest intact snapshot of this cluster in a data directory; changes nothing there."""
    names = [name for name in fs.list(DIRECTORY) if name.endswith(".snap")] if fs.exists(DIRECTORY) else []
    for name in sorted(names, reverse=True):
        file = fs.open(f"{DIRECTORY}/{name}")
        try:
            with snapshots.bad_sectors_are_damage():
                owner, snapshot = snapshots.examine(file)
        except ValueError:
            continue  # Damaged: use an older one. `zraft log verify` reports the damage.
        finally:
            file.close()
        if owner == cluster_id:
            return snapshot
    return None


def _newest_of_all(survivors: Iterable[Survivor], cluster_id: int) -> tuple[Path, Snapshot] | None:
    """Return the newest intact snapshot of all directories, also of those with a damaged log, and its file."""
    found = []
    for each in survivors:
        with failures.as_storage_error("read", str(each.directory)):
            snapshot = newest_snapshot(each.fs, cluster_id)
        if snapshot is not None:
            found.append((each.directory / DIRECTORY / file_name(snapshot.last), snapshot))
    return max(found, key=lambda each: each[1].last, default=None)


def known_hosts(config: Config, survivors: Iterable[Survivor]) -> list[MemberHost]:
    """Return every node that the configuration or a data directory names, at each address that is known for it.

    The new generation stores these hosts, and asks there for old members that have come back. A member may have two
    addresses, one in the log and one in the configuration. Both are listed, since either may be outdated.
    """
    configured = {node.id: Endpoints(node.peer, node.client, node.events) for node in with_members(config).nodes}
    hosts: list[MemberHost] = []
    for survivor in survivors:
        membership = survivor.membership or Membership(())
        # The members of earlier generations, and of the other generations and foundings that this node has met.
        hosts += [*survivor.mark.former, *survivor.mark.rival_hosts]
        disk_ids = dict.fromkeys(membership.members, "") | membership.disk_ids  # Empty where none is registered.
        for node, disk_id in disk_ids.items():
            logged = membership.endpoints.get(node)
            hosts += [
                MemberHost(node, logged or configured.get(node), disk_id),
                MemberHost(node, configured.get(node, logged), disk_id),
            ]
    # Add the nodes that only the configuration names. The last line removes duplicates, and keeps the order.
    known_addresses = {(host.node, host.endpoints) for host in hosts}
    hosts += [MemberHost(node, at, "") for node, at in configured.items() if (node, at) not in known_addresses]
    return list(dict.fromkeys(hosts))


def read_state(config: Config, survivor: Survivor) -> Machines:
    """Return the state after the newest snapshot and the whole log of a survivor."""
    machines = _empty_machines(config)
    if survivor.snapshot is not None:
        name = f"{DIRECTORY}/{file_name(survivor.snapshot.last)}"
        with failures.as_storage_error("read", str(survivor.directory / name)):
            file = survivor.fs.open(name)
            try:
                machines.restore(snapshots.pieces(file, survivor.snapshot))
            finally:
                file.close()
    for entry in survivor.entries:
        if entry.index > machines.index:
            machines.apply(entry)
    return machines


# -- recover: one survivor continues -----------------------------------------------------------------------------------


class Plan(msgspec.Struct, frozen=True):
    """What a recovery will do."""

    chosen: Survivor
    others: tuple[Survivor, ...]
    """Their directories are set aside."""
    membership: Membership
    """The membership in the most up-to-date log."""

    @property
    def missing(self) -> list[NodeId]:
        """Voters whose logs are missing, damaged or short; entries that only they had are lost."""
        whole = {self.chosen.node}
        for other in self.others:
            if other.is_whole and self.membership.disk_ids.get(other.node, other.disk_id) == other.disk_id:
                whole.add(other.node)
        voters = dict.fromkeys((*self.membership.voters, *self.membership.outgoing))
        return [node for node in voters if node not in whole]


class Recovered(msgspec.Struct, frozen=True):
    """What a recovery has done."""

    snapshot: Snapshot
    """The snapshot from which the cluster continues."""
    aside: dict[NodeId, str]
    """The new paths of the old data directories."""
    old_file: Path | None = None
    """A copy of the configuration from before, if nodes were removed from that."""


def plan(config: Config, survivors: Iterable[Survivor], node: NodeId | None = None) -> Plan:
    """Choose the survivor with the most up-to-date log, or `node`.

    A short log does not count for the quorum, since its node does not vote. It can be chosen nevertheless: it may still
    have more entries than any other log.

    Raises
    ------
    NotFound
        There is no data directory with a log, or all logs are empty.
    StorageError
        No log can be read.
    InvalidRequest
        The quorum is not lost, there is no readable log of `node`, or `node` is needed to choose a founding.
    """
    survivors = list(survivors)
    readable = [survivor for survivor in survivors if not survivor.damage]
    if not readable:
        raise _no_readable_log(config, survivors)
    named = next((each for each in readable if each.node == node), None)
    if node is not None and named is None:
        have = ", ".join(each.node for each in readable)
        raise InvalidRequest(f"{node}: no readable log of this node is here; there are logs of {have}")
    if named is None and (rivals := rival_foundings(readable)):
        raise InvalidRequest(_how_to_choose(rivals, readable))
    readable = _founding_of(named or most_advanced(readable), readable)
    best = most_advanced(readable)
    membership = best.membership or Membership(config.initial_voters)
    # The nodes that could vote. A directory with another disk_id than the registered one is not that voter.
    usable = {
        survivor.node
        for survivor in readable
        if survivor.can_go_on and membership.disk_ids.get(survivor.node, survivor.disk_id) == survivor.disk_id
    }
    # During a change of the membership, a quorum needs a majority of both the new and the outgoing voters.
    voter_sets = [voters for voters in (membership.voters, membership.outgoing) if voters]
    if not voter_sets:
        raise NotFound(
            f"{config.storage.directory}: the logs here are empty and name no voters; put back the data directories"
            " that were moved away"
        )
    if all(2 * len(usable & set(voters)) > len(voters) for voters in voter_sets):
        raise InvalidRequest(
            f"the quorum is not lost: the complete logs of {', '.join(sorted(usable))} are here, a majority of the"
            f" voters {', '.join(membership.voters)}; start them with: zraft cluster up"
        )
    chosen = named or best
    return Plan(chosen, tuple(each for each in survivors if each is not chosen), membership)


def most_advanced(readable: Iterable[Survivor]) -> Survivor:
    """Return the most up-to-date log. One of another founding that has committed nothing does not count."""
    readable = list(readable)
    with_data = [each for each in readable if each.has_data]
    related = [each for each in readable if each.has_data or not any(map(each.is_apart_from, with_data))]
    return max(related, key=lambda each: each.last)


def rival_foundings(readable: Iterable[Survivor]) -> tuple[Survivor, ...]:
    """Return two logs with data of different foundings; empty if there are none."""
    pairs = combinations((each for each in readable if each.has_data), 2)
    return next(((one, other) for one, other in pairs if one.is_apart_from(other)), ())


def _founding_of(survivor: Survivor, readable: list[Survivor]) -> list[Survivor]:
    """Return the logs of the founding of `survivor`. A node that both foundings have registered is left out."""
    strangers = [each for each in readable if each.is_apart_from(survivor)]
    return [each for each in readable if all(map(each.is_apart_from, strangers))]


def _how_to_choose(rivals: Iterable[Survivor], readable: list[Survivor]) -> str:
    choices = []
    for side in (_founding_of(each, readable) for each in rivals):
        best = most_advanced(side)
        names = " ".join(each.node for each in side)
        choices.append(f"--node {best.node} keeps the data of {names} (up to entry {best.last.index})")
    return (
        "the logs here are of two clusters, as after nodes without data have founded another one, so choose:"
        f" {', and '.join(choices)}; see zraft help backup"
    )


def _no_readable_log(config: Config, survivors: list[Survivor]) -> NotFound | StorageError:
    """Return the error that names the damage, and what a new cluster can be created from."""
    missing = f"{config.storage.directory}: no readable log of a node of {config.path}"
    if not survivors:
        return NotFound(missing)
    damage = "; ".join(survivor.damage for survivor in survivors)
    newest = _newest_of_all(survivors, config.cluster_id)
    if newest is None:
        return StorageError(
            f"{missing}; {damage}; or create a new cluster from a backup: zraft snapshot restore FILE --dir NEW"
        )
    file, snapshot = newest
    return StorageError(
        f"{missing}; {damage}; or create a new cluster from the newest intact snapshot here, which has all entries"
        f" up to {snapshot.last.index}: zraft snapshot restore {file} --dir NEW"
    )


def losses(plan: Plan) -> list[str]:
    """Return lines about what the recovery keeps, what may be lost, and what to do with the other nodes."""
    chosen = plan.chosen
    term, index = chosen.last
    log = "what is left of its log" if chosen.is_short else "its whole log"
    continues = (
        f"{chosen.node} continues alone with {log}, up to entry {index} of term {term}; its last entries are kept,"
        " although they may never have been committed"
    )
    lines = [continues]
    if chosen.is_short:
        lines.append(f"lost: {chosen.loss}, which {chosen.node} had acknowledged; its log is damaged")
    # Another generation has gone on without this node. `stays_out_for` has its members, if they are known.
    if chosen.mark.is_superseded:
        served = " ".join(chosen.mark.stays_out_for) or "another side"
        lines.append(f"lost: all that was written to {served} since the sides parted; save a backup there first")
    if chosen.is_mark_damaged:
        lines.append(f"lost: the members before earlier recoveries; {generation_file.NAME} of {chosen.node} is damaged")
    if plan.missing:
        lines.append(
            f"lost: entries after {index} of term {term} that only {', '.join(plan.missing)} had, even if they were"
            " acknowledged to clients"
        )
    for other in plan.others:
        if other.is_apart_from(chosen):
            lines.append(f"lost: all that {other.node} has, since it belongs to another cluster with this id")
        elif not other.damage and other.last > chosen.last:
            lines.append(
                f"lost: entries that only {other.node} has, up to entry {other.last.index} of term {other.last.term},"
                " although its log is here"
            )
    others = [node for node in (*plan.missing, *(other.node for other in plan.others)) if node != chosen.node]
    if others:
        lines.append(
            f"{', '.join(dict.fromkeys(others))} must join again without data. Stop any that still runs, and do not"
            f" start it with the data that it has: it could serve beside {chosen.node}"
        )
    if plan.missing:  # The log here may lack the pause, so the warning does not depend on it.
        lines.append(
            f"warning: after zraft hooks pause, the job on {', '.join(plan.missing)} runs on without a quorum;"
            " unless that node is stopped or its host is off, two copies of the job will run at once"
        )
    return lines


def power_off_warning(config: Config, plan: Plan) -> str:
    """Return a warning if the job has a power-off hook, which never runs against a node that is no longer a member."""
    here = {each.node for each in (plan.chosen, *plan.others)}
    missing = [node for node in plan.membership.members if node not in here]
    if config.hooks.power_off is None or not missing:
        return ""
    return (
        f"the power-off hook will not run for {', '.join(missing)}. Make sure that each missing host is off before you"
        " continue, or two copies of the job may run at once"
    )


def keys_to_drop(config: Config, survivor: Survivor, kept_keys: Collection[str]) -> list[Key]:
    """Return the client keys that a recovery from this log drops; raise `InvalidRequest` if it lacks a kept one."""
    return read_state(config, survivor).keys.drop_all(but=kept_keys)


def recover(config: Config, plan: Plan, environment: dict[str, str], kept_keys: Collection[str] = ()) -> Recovered:
    """Carry out a recovery `plan`, whose directories are locked. Of the client keys, only `kept_keys` remain.

    Afterwards the configuration file names only the survivor.

    Raises
    ------
    InvalidRequest
        One of `kept_keys` is unknown; nothing was changed.
    ConfigError
        The list of nodes cannot be changed; nothing was changed.
    StorageError
        The state cannot be restored, or a disk operation failed.
    """
    chosen = plan.chosen
    machines = read_state(config, chosen)
    machines.keys.drop_all(but=kept_keys)
    survivors = (chosen, *plan.others)
    used_numbers: list[int] = []
    for each in survivors:
        # An entry id is a term and an index. The time of a generation is the target to which it has leapt.
        used_numbers += [each.term, *each.last, *each.lost, each.mark.rival.time_us]
    target = _leap_target_now(max(machines.highest_number, *used_numbers))
    new_mark = chosen.mark.recovered(new_generation(target, secrets.SystemRandom()), known_hosts(config, survivors))
    disk_id = secrets.token_hex(16)
    own = config.node(chosen.node)
    endpoints = {own.id: Endpoints(own.peer, own.client, own.events)} if own.id in plan.membership.endpoints else {}
    snapshot, pieces = new_cluster_snapshot(machines, {chosen.node: disk_id}, endpoints, target, keeps_sessions=True)
    with data_directory.beside(chosen.directory, RECOVERING) as fs:
        create_from_snapshot(
            fs,
            snapshot,
            pieces,
            cluster_id=config.cluster_id,
            node=chosen.node,
            disk_id=disk_id,
            segment_bytes=config.storage.segment_bytes,
            generation=new_mark.encode(),
        )
        carry_over(chosen.directory, data_directory.unfinished_path(chosen.directory, RECOVERING), chosen.term)
        old_file = _remove_others(config, chosen.node, environment)
    aside = {other.node: str(data_directory.set_aside(other.directory)) for other in plan.others}
    aside[chosen.node] = str(data_directory.set_aside(chosen.directory))
    data_directory.rename_into_place(chosen.directory, RECOVERING)
    return Recovered(snapshot, aside, old_file)


def _remove_others(config: Config, survivor: NodeId, environment: dict[str, str]) -> Path | None:
    """Leave only the survivor in the configuration, as a node that joins.

    Returns a copy of the old file, if that had other nodes.
    """
    others = [node.id for node in config.nodes if node.id != survivor]
    file = Path(config.path)
    if not others:
        return None
    copy = keep_copy(file)
    try:
        for other in others:
            config = node_list.remove_node(config, other, environment)
    finally:
        if copy.read_bytes() == file.read_bytes():
            copy.unlink()
    return copy


def interrupted(config: Config) -> list[NodeId]:
    """Return the node whose recovery was interrupted before its last step.

    Its old directory is set aside then, and the new one is not renamed yet. A directory that was created since then and
    has an empty log does not matter. If the configuration names several nodes again, the recovery was undone: finishing
    it would create a second cluster.
    """
    places = {node.id: config.data_directory(node.id) for node in config.nodes}
    return [node for node, place in places.items() if len(places) == 1 and _is_complete(place) and _is_blank(place)]


def read_interrupted(config: Config, node: NodeId) -> Survivor:
    """Read the new data directory of a node that `interrupted` has returned."""
    draft = data_directory.unfinished_path(config.data_directory(node), RECOVERING)
    with failures.as_storage_error("read", str(draft)):
        return read_survivor(OsFileSystem(draft, writable=False), draft, config.cluster_id, node, lambda _: None)


def finish(config: Config, nodes: Iterable[NodeId]) -> None:
    """Finish the recovery of nodes that `interrupted` has returned; raise `ConfigError` when one is running."""
    for node in nodes:
        place = config.data_directory(node)
        if place.is_dir() and os.listdir(place):
            _set_blank_aside(node, place)
        data_directory.rename_into_place(place, RECOVERING)


def _set_blank_aside(node: NodeId, directory: Path) -> None:
    """Set aside a data directory with an empty log, unless its node is running."""
    fs = OsFileSystem(directory)
    try:
        if not fs.lock(LOCK_NAME):
            raise ConfigError(f"{node} is running with the data in {directory}; stop it first: zraft cluster down")
        data_directory.set_aside(directory)
    finally:
        fs.close()


def _is_blank(directory: Path) -> bool:
    """Return whether the data directory is missing, empty, or has a log without entries."""
    if not data_directory.has_log(directory):
        return not os.path.lexists(directory) or (directory.is_dir() and not os.listdir(directory))
    found = verify(OsFileSystem(directory, writable=False))
    return not found.damage and not found.last.index


def _is_complete(directory: Path) -> bool:
    """Return whether a recovery has written its whole new directory next to `directory`; it writes to the log last."""
    draft = data_directory.unfinished_path(directory, RECOVERING)
    if not draft.is_dir():
        return False
    try:
        found = verify(OsFileSystem(draft, writable=False))
    except NotFound:
        return False
    return not found.damage and found.base.index > 0


# -- restore: a new cluster from a saved snapshot ----------------------------------------------------------------------


class Restored(NamedTuple):
    """The result of `restore`."""

    snapshot: Snapshot
    """The snapshot from which all nodes start."""
    dropped_keys: list[Key]
    """The client keys of the backup. The new cluster lacks them, since any of them may have been revoked later."""


def restore(saved: SavedFile, config: Config, directory: Path) -> Restored:
    """Write a data directory for each node of `config`.

    All nodes of the configuration become voters. If an earlier attempt was interrupted after it had put some
    directories in place, this one only puts the remaining ones in place.

    The data directories are created in `directory`, and named like the nodes.

    Raises
    ------
    ConfigError
        The new cluster has the id of the saved one, or a data directory is not empty; nothing was written.
    StorageError
        The state cannot be restored, or a disk operation failed.
    """
    if saved.cluster_id == config.cluster_id:
        raise ConfigError(
            f"{config.path}: cluster.id {config.cluster_id:016x} is that of the cluster that {saved.path} was saved"
            " from, and the nodes of the two must not mix; set another name, or another id, such as"
            f' cluster: {{id: "{secrets.token_hex(8)}"}}'
        )
    directories = {node.id: directory / node.id for node in config.nodes}
    written = _interrupted_restore(directories)
    if written:
        return _resume_restore(saved, config, directories, written)
    for place in directories.values():
        data_directory.refuse_if_used(place)
    machines, dropped_keys = _without_keys(saved, config)
    disk_ids = {node: secrets.token_hex(16) for node in directories}
    target = _leap_target_now(machines.highest_number)
    snapshot, pieces = new_cluster_snapshot(machines, disk_ids, {}, target, keeps_sessions=False)
    with ExitStack() as stack:
        for node, place in directories.items():
            create_from_snapshot(
                stack.enter_context(data_directory.beside(place, RESTORING)),
                snapshot,
                pieces,
                cluster_id=config.cluster_id,
                node=node,
                disk_id=disk_ids[node],
                segment_bytes=config.storage.segment_bytes,
            )
    for place in directories.values():
        data_directory.rename_into_place(place, RESTORING)
    return Restored(snapshot, dropped_keys)


def _without_keys(saved: SavedFile, config: Config) -> tuple[Machines, list[Key]]:
    """Return the state of a backup without its client keys, and those keys."""
    machines = _empty_machines(config)
    machines.restore(saved.pieces())
    return machines, machines.keys.drop_all()


def _interrupted_restore(places: dict[NodeId, Path]) -> dict[NodeId, Path]:
    """Return the directories of an interrupted attempt, if it had put one in place; all of them are complete then.

    `places` has the final path of each data directory. The result has the path at which it is now: the final one, or
    the temporary one beside it. The result is empty if there is no such attempt.
    """
    written = {
        node: place if data_directory.has_log(place) else data_directory.unfinished_path(place, RESTORING)
        for node, place in places.items()
    }
    was_interrupted = any(written[node] == place for node, place in places.items()) and written != places
    return written if was_interrupted and all(map(data_directory.has_log, written.values())) else {}


def _resume_restore(
    saved: SavedFile, config: Config, places: dict[NodeId, Path], written: dict[NodeId, Path]
) -> Restored:
    """Finish an interrupted restore.

    Its snapshot is made again from `saved`, with the disk ids and the target of the first attempt. It equals the
    snapshot in the `written` directories only if that attempt had the same file and nodes.
    """
    machines, dropped_keys = _without_keys(saved, config)
    disk_ids = {node: str(verify(OsFileSystem(at, writable=False)).disk_id) for node, at in written.items()}
    target = _earlier_target(config, places, written)
    target = target if target > machines.highest_number else _leap_target_now(machines.highest_number)
    snapshot, _ = new_cluster_snapshot(machines, disk_ids, {}, target, keeps_sessions=False)
    _finish_restore(config, places, written, snapshot)
    return Restored(snapshot, dropped_keys)


def _earlier_target(config: Config, places: dict[NodeId, Path], written: dict[NodeId, Path]) -> int:
    """Return the number to which an interrupted restore has leapt; 0 if there was none."""
    draft = next((at for node, at in written.items() if at != places[node]), None)
    snapshot = None if draft is None else newest_snapshot(OsFileSystem(draft, writable=False), config.cluster_id)
    return 0 if snapshot is None else snapshot.last.index


def _finish_restore(
    config: Config, places: dict[NodeId, Path], written: dict[NodeId, Path], snapshot: Snapshot
) -> None:
    """Put the remaining directories in place; raise `ConfigError` when they do not start from `snapshot`."""
    waiting = [node for node in places if written[node] != places[node]]
    for node in waiting:
        if newest_snapshot(OsFileSystem(written[node], writable=False), config.cluster_id) != snapshot:
            raise ConfigError(
                f"{written[node]}: was left by an interrupted restore from another file or for other nodes; repeat"
                " that command with its file and configuration, or move away the directories that it has created"
            )
    for node in waiting:
        data_directory.rename_into_place(places[node], RESTORING)


# -- used by both ------------------------------------------------------------------------------------------------------


def _empty_machines(config: Config) -> Machines:
    """Return the state machines of a configuration, without any state."""
    machines_by_name, _describers = mount(config)
    return Machines(machines_by_name)


def _leap_target_now(highest: int) -> int:
    """Return the number to leap to, by the present time. `highest` is the highest number known to be used."""
    return leap_target(highest, time.time_ns() // 1_000, secrets.SystemRandom())


def clock_warning(term: Term) -> str:
    """Return a warning if the clock of this host is behind the leap that has led to `term`, or was never set."""
    # After a leap, the term is a time in microseconds.
    if time.time_ns() // 1_000 >= max(CLOCK_US_MIN, term - CLOCK_SKEW_US):
        return ""
    return (
        "the clock of this host is behind, or another clock was ahead at the last recovery; fencing tokens of a"
        " recovery or restore that this data does not know may repeat"
    )


def new_cluster_snapshot(
    machines: Machines,
    disk_ids: Mapping[NodeId, str],
    endpoints: Mapping[NodeId, Endpoints],
    target: int,
    *,
    keeps_sessions: bool,
) -> tuple[Snapshot, list[bytes]]:
    """Advance the state to `target`; return the snapshot a cluster starts from, and its data.

    The data is taken once, since a user's machine may give other bytes each time: gzip puts the time into them.

    `target` is the new term, index and revision. `disk_ids` names the voters, and `endpoints` has those of voters that
    the configuration does not name.
    """
    membership = Membership(tuple(disk_ids), disk_ids=dict(disk_ids), endpoints=dict(endpoints))
    last = EntryId(target, target)
    machines.leap(last, membership, keeps_sessions=keeps_sessions)
    pieces = list(machines.snapshot())
    return describe_snapshot(Draft(last, machines.time_ms, membership), pieces), pieces
