"""`zraft init`: makes the secret, and the log with which a cluster of one node begins.

The log has the first membership, so the node needs no list of initial voters, and cannot bootstrap a second cluster
when its data is gone. It also has the first join token, so that this exists before the node has ever run.
"""

import os
import secrets
import shutil
import time

import msgspec

from zraft import config
from zraft.admin.tokens import LASTS_S, Token, name_of
from zraft.cluster.host import Machine
from zraft.cluster.run_directory import MEMBERS, SECRET
from zraft.config import Config
from zraft.config.effective import shared_sections
from zraft.config.validation import is_name
from zraft.errors import ConfigError
from zraft.keys import new_pair
from zraft.machines import feature_level
from zraft.machines.keys import commands as keys
from zraft.machines.state import OWN_SESSION
from zraft.raft.types import FEATURE_LEVEL, Endpoints, Entry, EntryKind, Membership, encode_membership
from zraft.storage.data_directory import create_from_entries, refuse_if_used
from zraft.wire.requests import Batch


def create(machine: Machine, cluster: str) -> tuple[Config, Token]:
    """Write the files of a new cluster; return its configuration and its first token.

    `machine` describes this host and its node. The cluster secret and the join token are a key pair each.

    Raises
    ------
    ConfigError
        The directory is in use, or the node could not start. Nothing was written.
    """
    directory = machine.directory
    node = machine.names[0]
    if not is_name(cluster):
        raise ConfigError(f"--name: must be 1 to 64 of A-Z a-z 0-9 . _ -, not {cluster!r}")
    if directory.file.exists():
        raise ConfigError(
            f"{directory.path}: holds a cluster already, which is left as it is; start it with zraft cluster up"
            " --detach, get a token with zraft token create, or choose another directory with --dir"
        )
    cluster_id = 1 + secrets.randbelow((1 << 64) - 1)
    given = config.load(directory.file, text=machine.text(node, cluster, cluster_id, {}), env=machine.environment)
    text = machine.text(node, cluster, cluster_id, shared_sections(given))  # What a join will copy.
    settings = machine.checked(text)
    secret = new_pair()
    token_pair = new_pair()
    now_ms = time.time_ns() // 1_000_000
    first_token = keys.Create(
        name_of(token_pair.public), token_pair.public, keys.JOIN, lasts_ms=LASTS_S * 1_000, now_ms=now_ms
    )
    with machine.locked():
        if os.path.lexists(directory.path / SECRET):
            raise ConfigError(f"{directory.path / SECRET}: is there already; move it away, or choose another --dir")
        refuse_if_used(settings.data_directory(node))
        try:
            _write_log(settings, machine.endpoints, first_token)
            machine.write(text, [secret], {node: machine.endpoints})
        except BaseException:
            _undo(machine, settings)
            raise
    nodes = {node: machine.endpoints.client}
    return settings, Token.of(settings, token_pair, [secret.public], nodes, now_ms + first_token.lasts_ms)


def _write_log(settings: Config, endpoints: Endpoints, first_token: keys.Create) -> None:
    """Write the first entries: the membership, the feature level and the first join token."""
    node = settings.nodes[0].id
    disk_id = secrets.token_hex(16)
    membership = Membership((node,), disk_ids={node: disk_id}, endpoints={node: endpoints})
    contents = (
        (EntryKind.MEMBERSHIP, encode_membership(membership)),
        (EntryKind.COMMAND, _own_command(feature_level.MACHINE, feature_level.encode(FEATURE_LEVEL))),
        (EntryKind.COMMAND, _own_command(keys.MACHINE, keys.encode(first_token))),
    )
    create_from_entries(
        settings.data_directory(node),
        # All entries have the term 1 and the time 0.
        [Entry(1, index, kind, 0, data) for index, (kind, data) in enumerate(contents, 1)],
        cluster_id=settings.cluster_id,
        node=node,
        disk_id=disk_id,
        segment_bytes=settings.storage.segment_bytes,
    )


def _own_command(machine: str, command: bytes) -> bytes:
    """Return the data of a log entry with one command from zraft itself, and not from a client."""
    return msgspec.msgpack.encode(Batch(OWN_SESSION, 0, machine, [command]))


def _undo(machine: Machine, settings: Config) -> None:
    """Remove what `create` has written, so that it can be repeated."""
    for path in (machine.directory.file, *(machine.directory.path / name for name in (SECRET, MEMBERS))):
        path.unlink(missing_ok=True)
    shutil.rmtree(settings.data_directory(settings.nodes[0].id), ignore_errors=True)
