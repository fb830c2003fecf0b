"""Asks the supervisor on this host for the state of each node's process."""

import os
from collections.abc import Mapping

from zraft.admin.observe.verdict import ProcessState
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.raft.types import NodeId
from zraft.supervisor.control import ControlClient, listens

ANSWER_S = 0.5
_LOCAL = "ipc://"


def processes(config: Config) -> Mapping[NodeId, ProcessState]:
    """Return the state of each process; empty if no supervisor of this cluster runs here, or if it does not answer."""
    endpoint = config.supervisor.control
    if endpoint.startswith(_LOCAL) and not os.path.exists(endpoint.removeprefix(_LOCAL)):
        return {}
    if not listens(endpoint):
        return {}
    try:
        with ControlClient.of(config) as control:
            rows = control.ask("status", timeout_s=ANSWER_S).result["nodes"]
    except ZraftError:
        return {}
    return {row["node"]: ProcessState(row["state"], row["reason"], row.get("change", "")) for row in rows}
