"""Refuses to start a cluster whose nodes have lost so many data directories that it cannot elect a leader."""

import os
from collections.abc import Collection, Mapping

from zraft.cluster.existing_data import how_to_start_empty
from zraft.cluster.recovery import Survivor, most_advanced, read_survivor, rival_foundings
from zraft.cluster.run_directory import naming_options
from zraft.config import Config
from zraft.errors import Unavailable
from zraft.raft.types import Membership, NodeId
from zraft.storage import data_directory, failures
from zraft.storage.filesystem import OsFileSystem
from zraft.supervisor.control import listens
from zraft.wire.voters import Voters


def refuse(settings: Config, starting: Collection[NodeId] = ()) -> None:
    """Raise `Unavailable` if no log with data has a quorum left.

    If only some nodes are `starting`, and they all have data, they may start: a backup can then be saved from them.
    """
    logs = _read_logs(settings)
    survivors = [each for each in logs.values() if each.has_data]
    if not survivors or any(_has_quorum(settings, each, logs) for each in survivors):
        return
    if starting and {*starting} <= {each.node for each in survivors}:
        return
    for node in settings.nodes:  # An interrupted restore is to be repeated instead.
        data_directory.refuse_if_unfinished(settings.data_directory(node.id))
    best = most_advanced(survivors)
    where = naming_options(settings)
    command = f"zraft cluster recover{where}"
    if not rival_foundings(survivors):  # Otherwise the command shows the choice.
        command += f" --node {best.node}"
    if not os.isatty(0):  # It could not ask for the confirmation.
        command += f" --yes-lose {settings.cluster_id:016x}"
    if listens(settings.supervisor.control):
        command = f"zraft cluster down{where} && {command}"
    raise Unavailable(
        f"no quorum, so nothing was started: the data of {', '.join(_lost(settings, best, logs))} is lost, and only"
        f" that of {', '.join(each.node for each in survivors)} is left. Put the lost directories back, or"
        f" {how_to_start_empty(settings)}, or keep the data that is left. Run: {command}"
    )


def _read_logs(settings: Config) -> dict[NodeId, Survivor]:
    """Read the data directories that have a log, without locking or changing them."""
    logs = {}
    for node in settings.nodes:
        directory = settings.data_directory(node.id)
        with failures.as_storage_error("read", str(directory)):
            if data_directory.has_log(directory):
                fs = OsFileSystem(directory, writable=False)
                logs[node.id] = read_survivor(fs, directory, settings.cluster_id, node.id, lambda _: None)
    return logs


def _has_quorum(settings: Config, survivor: Survivor, logs: Mapping[NodeId, Survivor]) -> bool:
    """Return whether enough voters of this log may be left. Those of other hosts may."""
    membership = survivor.membership or Membership(settings.initial_voters)
    voters = Voters(membership.voters, membership.outgoing)
    return voters.has_majority({*voters.names} - {*_lost(settings, survivor, logs)})


def _lost(settings: Config, survivor: Survivor, logs: Mapping[NodeId, Survivor]) -> list[NodeId]:
    """Return the nodes of this host that cannot vote for `survivor`, since it does not know their data directories."""

    def is_lost(log: Survivor | None) -> bool:
        if log is None:
            return True
        if log.damage:  # Its node says what to do.
            return False
        registered = survivor.disk_ids.get(log.node)
        return registered != log.disk_id if registered else not log.last.index or log.is_apart_from(survivor)

    return [node.id for node in settings.nodes if is_lost(logs.get(node.id))]
