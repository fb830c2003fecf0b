"""Keeps a node from its first start with this version while its cluster runs a release that is too old.

The check only reads the data directory. So the operator can still install the old version again, and the other nodes
keep serving. Once the upgrade has begun, no node refuses to start: its leader shuts an old member out instead
(`zraft.raft.progress.Progress.is_too_old`).
"""

from collections.abc import Mapping
from contextlib import closing

from zraft import __version__, releases
from zraft.config import Config
from zraft.config.members import read_members
from zraft.config.secret import keyring_of
from zraft.discovery.resolver import resolver_of
from zraft.errors import ConfigError, NotFound, StorageError
from zraft.node.network.peers import addresses_of
from zraft.raft.types import EntryKind, Membership, NodeId, decode_membership
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.recovery import read_log
from zraft.system.clock import monotonic
from zraft.wire.link import Channel, Connector
from zraft.wire.requests import Outcome, StatusRequest
from zraft.wire.waiting import readable

_SEND_AGAIN_S = 0.01
"""How often to try a request for which there is no connection yet."""


def refuse_beside_old_members(config: Config, node: NodeId) -> None:
    """Raise `ConfigError` if a member runs a release that is too old. Waits one election timeout at most."""
    members = addresses_of(config, read_members(config)).of(_stored_membership(config, node))
    endpoints = {name: at.client for name, at in members.items() if name != node}
    if endpoints and (why := refusal(_ask_versions(config, endpoints))):
        raise ConfigError(f"{node} does not start, and has not changed its data: {why}")


def refusal(versions: Mapping[NodeId, str]) -> str:
    """Return why a node must not join members of these versions; empty if it may."""
    old = [f"{name} runs zraft {each}" for name, each in sorted(versions.items()) if releases.is_old_release(each)]
    if not old or __version__ in versions.values():
        return ""
    return (
        f"{', '.join(old)}, and a rolling upgrade to {__version__} works only from {releases.PREVIOUS};"
        f" {releases.FULL_STOP}"
    )


def _stored_membership(config: Config, node: NodeId) -> Membership:
    """Return the newest membership in the node's log, or else the initial voters."""
    try:
        with closing(OsFileSystem(config.data_directory(node))) as fs:
            replay = read_log(fs).replay
    except NotFound, StorageError:  # Opening the storage comes next, and reports what is wrong.
        return Membership((node,))
    changes = [entry.data for entry in replay.entries if entry.kind == EntryKind.MEMBERSHIP]
    if changes:
        return decode_membership(changes[-1])
    return Membership(config.initial_voters) if replay.mark is None else decode_membership(replay.mark.membership)


def _ask_versions(config: Config, endpoints: Mapping[NodeId, str]) -> dict[NodeId, str]:
    """Return the version of each node that answers at its client endpoint within an election timeout."""
    until = monotonic() + config.election.timeout_upper_ms / 1_000
    if config.discovery.dns is not None:
        resolver_of(config).look()
    versions: dict[NodeId, str] = {}
    with closing(Connector("start", config.cluster_id, keyring_of(config))) as connector:
        channels = {name: Channel(connector, endpoint, name) for name, endpoint in endpoints.items()}
        unasked = set(channels)
        while len(versions) < len(channels) and (left_s := until - monotonic()) > 0:
            unasked = {name for name in unasked if channels[name].send(StatusRequest(0)) is None}
            readable([each.socket for each in channels.values()], min(left_s, _SEND_AGAIN_S))
            for name, channel in channels.items():
                channel.read_reports()
                for reply in channel.replies():
                    if reply.outcome == Outcome.DONE:
                        versions[name] = reply.result.get("version", "0.1.0")  # That release names no version.
    return versions
