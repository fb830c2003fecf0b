"""Starts one of several identical replicas, such as containers that find each other by a DNS name.

No configuration lists these nodes. A replica gets its id from its data directory (`volume`), and its cluster from the
`lobby`.
"""

import socket
from pathlib import Path

from loguru import logger
from msgspec.structs import replace

from zraft import config as configuration
from zraft.config import Config, Node
from zraft.config.effective import Report
from zraft.config.secret import node_keyring
from zraft.discovery.bootstrap import Identity, Terms
from zraft.discovery.members import node_of
from zraft.errors import ConfigError
from zraft.job.checking.start_check import with_bundled
from zraft.machines.registry import mount
from zraft.node import bootstrap, server, volume
from zraft.node.lobby import wait_for_cluster
from zraft.node.volume import ReplicaDirectory


def take_directory(config: Config) -> ReplicaDirectory:
    """Lock and return a data directory for this replica.

    Raises like `volume.take_directory`, and `ConfigError` for an unusable secret.
    """
    node_keyring(config)  # First, so that a mistake leaves no directory behind.
    return volume.take_directory(Path(config.storage.directory))


def run(
    config: Config,
    directory: ReplicaDirectory,
    *,
    join: bool = False,
    status_every_s: float | None = None,
    report: Report | None = None,
) -> int:
    """Bootstrap or join a cluster if the directory has none, then run its node like `server.run`."""
    node_id = directory.identity.node
    listening = _listening(node_id, config.discovery.port)
    logger.info("this is {}, with the directory {}", node_id, directory.path)
    if directory.note:
        logger.warning("{}", directory.note)
    if directory.identity.cluster is None:
        bootstrap.check_scripts(with_bundled(config))  # No cluster should count on a node that cannot start.
        mount(config)
        if (code := wait_for_cluster(config, _terms(config, join), directory, listening.client)) is not None:
            return code
        _log_cluster(directory.identity)
    config = _member_config(config, directory)
    return server.run(
        config, node_id, listening=listening, status_every_s=status_every_s, directory=directory, report=report
    )


def all_addresses() -> str:
    """Return the wildcard address for listening on all interfaces, including IPv6 if this host has it."""
    return "[::]" if socket.has_dualstack_ipv6() else "0.0.0.0"  # noqa: S104 - its address may change


def _listening(node_id: str, port: int) -> Node:
    """Return the endpoints on which a replica listens: three consecutive ports on all interfaces."""
    peer, client, events = (f"tcp://{all_addresses()}:{port + offset}" for offset in range(3))
    return Node(node_id, peer, client, events)


def _terms(config: Config, join: bool) -> Terms:
    """Return the settings with which this replica bootstraps or joins a cluster."""
    assert config.discovery.dns is not None, "the nodes are listed"
    cluster = config.cluster.id and config.cluster.id.lower()
    return Terms(config.discovery.dns, config.discovery.expect, config.cluster.name, cluster, join)


def _log_cluster(identity: Identity) -> None:
    if identity.initial_voters:
        logger.info("bootstrapped the cluster {}: {}", identity.cluster, ", ".join(identity.initial_voters))
    else:
        logger.info("joining the cluster {}, which exists already", identity.cluster)


def _member_config(config: Config, directory: ReplicaDirectory) -> Config:
    """Return the configuration for running this replica: as an initial voter, or as a node that waits to be added."""
    identity = directory.identity
    if config.cluster.id is not None and config.cluster.id.lower() != identity.cluster:
        raise ConfigError(
            f"{directory.path}: belongs to the cluster {identity.cluster}, but cluster.id is {config.cluster.id};"
            " correct that, or configure another storage.directory"
        )
    # A replica that joins knows no initial voters. Its configuration then lists only itself.
    nodes = tuple(node_of(config, each) for each in identity.initial_voters) or (
        node_of(config, identity.node, join=True),
    )
    config = replace(config, nodes=nodes, cluster=replace(config.cluster, id=identity.cluster))
    return configuration.apply_priority(config, identity.node)
