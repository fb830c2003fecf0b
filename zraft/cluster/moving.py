"""``zraft member move``: tells one host where members are now, while no leader can store that.

An *order* tells a node the new endpoints of a member. The command writes orders beside ``membership.file``, and the new
endpoints of the host's own node into its configuration. The node follows the orders, also while it runs. The next
leader puts them into the log; see `zraft.replica.membership.moves`.
"""

from collections.abc import Iterator, Mapping, Sequence

from zraft.client.transport.status import TIMEOUT_S, ask, read_status
from zraft.cluster.host import endpoints_at
from zraft.config import Config, node_list
from zraft.config.members import read_members, read_orders, write_orders
from zraft.config.plain_text import why_not_at
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, InvalidRequest
from zraft.files import why_unwritable
from zraft.raft.types import Endpoints, NodeId, Order
from zraft.wire.requests import StatusRequest


def read_moves(words: Sequence[str]) -> dict[NodeId, Endpoints]:
    """Return the moves in the arguments of the command; raise `ConfigError` for an invalid one."""
    moves = {}
    for word in words:
        node, is_pair, address = word.partition("=")
        if not is_pair or not node:
            raise ConfigError(f"{word}: must be NODE=ADDRESS, such as b=tcp://10.0.1.2:7100")
        if node in moves:
            raise ConfigError(f"{node} is named twice; give each member one address")
        moves[node] = endpoints_at(address, f"the address of {node}")
    return moves


def order(config: Config, moves: Mapping[NodeId, Endpoints], environment: Mapping[str, str]) -> Iterator[str]:
    """Write the orders, and yield a line for each move. Nothing is written if one of them is refused.

    Raises
    ------
    ConfigError
        The cluster is of another kind or lacks a secret, or a file cannot be written.
    InvalidRequest
        There is no such member, an address is that of another one, or the member still answers at its old address.
    """
    _check_kind(config)
    if why := why_not_at(config, moves.values()):
        raise ConfigError(why)
    configured = {each.id: Endpoints(each.peer, each.client, each.events) for each in config.nodes}
    # `membership.file` has the endpoints of the members as the log has them.
    logged = configured | read_members(config)
    orders = read_orders(config)
    # Where each member is now: by the log, overridden by earlier orders that still apply, and by the configuration.
    present = logged | {node: each.to for node, each in orders.items() if each.old == logged.get(node)} | configured
    _check(moves, present)
    _refuse_if_answering(config, {node: logged[node] for node, to in moves.items() if to != logged[node]}, moves)
    if any(node in configured and configured[node] != to for node, to in moves.items()):
        node_list.set_endpoints(config, moves, environment)
    try:
        # An order names the old endpoints that it replaces, or None for a node of this host.
        write_orders(
            config,
            orders | {node: Order(None if node in configured else logged[node], to) for node, to in moves.items()},
        )
    except OSError as error:
        raise ConfigError(f"{error.filename}: cannot be written: {why_unwritable(error)}") from error
    for node, to in moves.items():
        yield f"{node} is at {to.peer}" + (f", not at {logged[node].peer}" if logged[node].peer != to.peer else "")


def _check_kind(config: Config) -> None:
    """Raise `ConfigError` unless the cluster was made with ``zraft init`` and ``zraft join``."""
    if config.discovery.dns is not None:
        raise ConfigError(f"the nodes are found by {config.source}, at whichever address; there is nothing to move")
    if not config.spans_hosts:
        raise ConfigError(
            f"{config.path} lists the nodes by hand;"
            " correct their endpoints in that file on each host, and restart them"
        )


def _check(moves: Mapping[NodeId, Endpoints], present: Mapping[NodeId, Endpoints]) -> None:
    """Raise `InvalidRequest` for an unknown member, or if two members would share an endpoint."""
    if unknown := [node for node in moves if node not in present]:
        raise InvalidRequest(f"{', '.join(unknown)}: no such member; this host knows {', '.join(present)}")
    owners: dict[str, NodeId] = {}
    for node, at in {**present, **moves}.items():
        for endpoint in (at.peer, at.client, at.events):
            if (other := owners.setdefault(endpoint, node)) != node:
                raise InvalidRequest(
                    f"{endpoint} would be an address of {other} and of {node}; name all members that move"
                )


def _refuse_if_answering(config: Config, old: Mapping[NodeId, Endpoints], moves: Mapping[NodeId, Endpoints]) -> None:
    """Raise `InvalidRequest` if a member that is to move still answers at its `old` address."""
    clients = {node: at.client for node, at in old.items()}
    for node, reply in ask(config.cluster_id, clients, StatusRequest, TIMEOUT_S, keyring=keyring_of(config)).items():
        # The status is None without a reply. An answer does not count if it names the new endpoint as its own.
        status = reply and read_status(reply.result)
        if status and status.endpoint != moves[node].client:
            raise InvalidRequest(
                f"{node} still answers at {old[node].peer}, and two copies of a member can lose acknowledged data; stop"
                " that node first"
            )
