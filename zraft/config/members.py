"""The file ``membership.file``, in which a node records the members of its cluster.

The configuration of ``zraft init`` and ``zraft join`` lists only the node of its host. Commands find the others in this
file, also while that node is down. It is only a hint: the log has the membership.

A second file beside it has the *orders* of ``zraft member move``: the old and the new endpoints of each member that is
to move, until the log has that move.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from zraft.config.endpoints import is_canonical
from zraft.config.schema import Config, Node
from zraft.config.validation import is_name
from zraft.raft.types import Endpoints, NodeId, Order
lazy from zraft.files import replace_text


class _Record(msgspec.Struct, frozen=True):
    """The content of the file."""

    cluster_id: str
    members: dict[NodeId, Endpoints]


class _Orders(msgspec.Struct, frozen=True):
    """The content of the second file."""

    cluster_id: str
    moves: dict[NodeId, Order]


_ORDERS = ".moves"
"""The suffix of the second file's name."""
# The decoders are built at the import, since two threads must not build one at once; see `zraft.wire.decoding`.
_read_record = msgspec.json.Decoder(_Record)
_read_orders = msgspec.json.Decoder(_Orders)


def read_members(config: Config) -> dict[NodeId, Endpoints]:
    """Return the recorded members; empty while the file is missing, damaged or of another cluster."""
    record = _read(config, "", _read_record)
    return {} if record is None else {node: at for node, at in record.members.items() if _is_valid(node, at)}


def with_recorded_id(config: Config) -> Config:
    """Return the configuration with the cluster id of the file, which outlasts an edit of ``cluster.id``.

    Raises OSError or ValueError if the file cannot be read.
    """
    record = _read_record.decode(Path(str(config.membership.file)).read_bytes())
    cluster = msgspec.structs.replace(config.cluster, id=f"{int(record.cluster_id, 16):016x}")
    return msgspec.structs.replace(config, cluster=cluster)


def write_members(config: Config, members: Mapping[NodeId, Endpoints]) -> None:
    """Replace the file, atomically; raise OSError if that fails."""
    _write(config, "", _Record(f"{config.cluster_id:016x}", dict(members)))


def read_orders(config: Config) -> dict[NodeId, Order]:
    """Return the orders of ``zraft member move`` on this host."""
    record = _read(config, _ORDERS, _read_orders)
    return {} if record is None else {node: each for node, each in record.moves.items() if _is_valid(node, each.to)}


def write_orders(config: Config, orders: Mapping[NodeId, Order]) -> None:
    """Replace the orders, atomically; raise OSError if that fails."""
    if orders:
        _write(config, _ORDERS, _Orders(f"{config.cluster_id:016x}", dict(orders)))
    else:
        Path(f"{config.membership.file}{_ORDERS}").unlink(missing_ok=True)


def _read[Content: (_Record, _Orders)](
    config: Config, suffix: str, decoder: msgspec.json.Decoder[Content]
) -> Content | None:
    """Return the content of one of the two files; None if it is missing, damaged or of another cluster."""
    if config.membership.file is None:
        return None
    try:
        record = decoder.decode(Path(config.membership.file + suffix).read_bytes())
    except OSError, ValueError, msgspec.MsgspecError:
        return None
    return record if record.cluster_id == f"{config.cluster_id:016x}" else None


def _is_valid(node: NodeId, at: Endpoints) -> bool:
    return is_name(node) and all(map(is_canonical, msgspec.structs.astuple(at)))


def _write(config: Config, suffix: str, record: _Record | _Orders) -> None:
    assert config.membership.file is not None, "this configuration lists all nodes"
    text = msgspec.json.format(msgspec.json.encode(record))
    replace_text(Path(config.membership.file + suffix), text.decode() + "\n", 0o600)


def with_members(config: Config) -> Config:
    """Return the configuration with the recorded members after its own nodes."""
    listed = {node.id for node in config.nodes}
    known = read_members(config)
    known |= {node: each.to for node, each in read_orders(config).items() if known.get(node) == each.old}
    others = [Node(node, at.peer, at.client, at.events, join=True) for node, at in known.items() if node not in listed]
    return msgspec.structs.replace(config, nodes=(*config.nodes, *others)) if others else config
