"""Connects to this host's nodes at their listen addresses: behind NAT, their advertised endpoints fail from here."""

import os
from collections import Counter

from zraft.config import Config, listening
from zraft.config.endpoints import on_this_host
from zraft.config.environment import CONTAINER_PORT
from zraft.wire import names, sockets


def use_own_nodes(config: Config) -> dict[str, str]:
    """Add the listen addresses of this host's nodes to `names.shortcuts`, and return what was added.

    A node is on this host if its data is. But hosts may share the data directory. So nodes that would listen at the
    same address are left out: at most one of them is here.
    """
    has_port = bool(os.environ.get(CONTAINER_PORT))  # In a container, this variable sets the listen port.
    if not has_port and not any(node.listen for node in config.nodes):
        return {}
    here = [node for node in config.nodes if os.path.isdir(config.data_directory(node.id))]
    found: dict[str, str] = {}
    for node in here:
        if all(map(sockets.is_tcp, (node.peer, node.client, node.events))):
            # A container has one node. With several nodes here, ignore the variable by passing an empty environment.
            bound = listening(config, node.id, env=None if len(here) == 1 else {})
            found |= {node.client: on_this_host(bound.client), node.events: on_this_host(bound.events)}
    uses = Counter(found.values())
    found = {endpoint: bound for endpoint, bound in found.items() if uses[bound] == 1 and bound != endpoint}
    names.shortcuts.update(found)
    return found
