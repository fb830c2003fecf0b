"""The file ``membership.file``, in which a node records the members of its cluster.

The configuration of ``zraft init`` and ``zraft join`` lists only the node of its machine. Commands find the others in this
file, also while that node is down. It is only a hint: the log has the membership.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from zraft.config.endpoints import is_canonical
from zraft.config.schema import Config, Node
from zraft.config.validation import is_name
from zraft.raft.types import Endpoints, NodeId


class _Record(msgspec.Struct, frozen=True):
    """The content of the file."""

    cluster_id: str
    members: dict[NodeId, Endpoints]


def read_members(config: Config) -> dict[NodeId, Endpoints]:
    """Return the recorded members; none if the file is missing, damaged or of another cluster, until the node writes it."""
    if config.membership.file is None:
        return {}
    try:
        record = msgspec.json.decode(Path(config.membership.file).read_bytes(), type=_Record)
    except (OSError, ValueError, msgspec.MsgspecError):
        return {}
    if record.cluster_id != f"{config.cluster_id:016x}":
        return {}
    return {
        node: at
        for node, at in record.members.items()
        if is_name(node) and all(map(is_canonical, msgspec.structs.astuple(at)))
    }


def write_members(config: Config, members: Mapping[NodeId, Endpoints]) -> None:
    """Replace the file, atomically; raise OSError if that fails."""
    from zraft.files import replace_text  # noqa: PLC0415 - commands only read

    assert config.membership.file is not None, "this configuration lists all nodes"
    text = msgspec.json.format(msgspec.json.encode(_Record(f"{config.cluster_id:016x}", dict(members))))
    replace_text(Path(config.membership.file), text.decode() + "\n", 0o600)


def with_members(config: Config) -> Config:
    """Return the configuration with the recorded members after its own nodes."""
    listed = {node.id for node in config.nodes}
    others = [
        Node(node, at.peer, at.client, at.events, join=True)
        for node, at in read_members(config).items()
        if node not in listed
    ]
    return msgspec.structs.replace(config, nodes=(*config.nodes, *others)) if others else config
