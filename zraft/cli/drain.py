"""The work of ``zraft member drain`` and ``undrain``: checks the versions, and waits until the script has moved."""

import time

from zraft.cli.events import print_note
from zraft.client.client import Client
from zraft.client.observe.service import conditions_of
from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.errors import InvalidRequest, ZraftError
from zraft.machines.featurelevel import DRAINS
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.fitness import fault_of
from zraft.wire.requests import Members

_POLL_S = 0.1
_REQUEST_S = 5.0
"""The longest wait for a leader. The rest of the time limit is for the scripts."""


def set_drained(config: Config, node: NodeId, timeout_s: float, *, is_drained: bool) -> Members:
    """Drain a member and wait until the leader script has left it, or end a drain; return the members afterwards."""
    until = monotonic() + timeout_s
    config, statuses = ask_all(config)
    if old := [name for name, each in statuses.items() if each and each.leader and each.feature_level < DRAINS]:
        # An older leader would not answer at all.
        raise InvalidRequest(f"this needs zraft 0.13 or later on all nodes; upgrade {', '.join(old)}")
    with Client(config, timeout_s=min(timeout_s, _REQUEST_S)) as client:
        if not is_drained:
            return client.members.undrain(node)
        client.members.drain(node)
        if (before := statuses.get(node)) is not None and before.leader == node:
            _await_handover(config, node, until)
        return client.members.list()


def _await_handover(config: Config, node: NodeId, until: float) -> None:
    """Return once another node has the leader script, and no cleanup runs on `node`."""
    while True:
        statuses = ask_all(config)[1]
        conditions = conditions_of(statuses.values())
        needs_script = node in conditions and conditions[node].has_script
        holders = {
            name: each for name, each in conditions.items() if each.is_holder and each.has_script >= needs_script
        }
        if holders and node not in holders and not ((own := statuses.get(node)) and own.is_cleaning):
            break
        if monotonic() >= until:
            raise ZraftError(f"{node} is drained, but the leader script has not moved yet; see zraft status")
        time.sleep(_POLL_S)
    for name, each in holders.items():
        if fault := fault_of(each):
            print_note(f"{name} has taken over as the last resort: {fault}")
    if own and own.condition and own.condition.follower_failure:
        print_note(f"the follower script has failed on {node}, so the service may still run there: zraft hooks history")
