"""The memory of a process, and connections that it leaves unanswered."""

import os
from pathlib import Path

from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import Cluster
from tests.support.measuring import size
from zraft.client.observe.event_log import read_past

SECONDS = size(5, 60)
MIB = 1 << 20


def memory(pid: int) -> int:
    """Return the resident memory of a process, in bytes."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def unanswered(cluster: Cluster, since_ms: int, until_ms: int) -> list[tuple[str, int]]:
    """Return the heartbeats that the leader has sent in that time and that were not received."""
    ends = {node.id: node.client for node in cluster.config.nodes}
    past = read_past(cluster.config.cluster_id, ends, kinds=["heartbeat"], since_ms=since_ms, timeout_s=PATIENCE_S)
    events = [event for event in past.events() if event.wall_ms <= until_ms]
    received = {(event.node, event.data["round"]) for event in past.events() if event.data["what"] == "received"}
    sent = {(event.data["peer"], event.data["round"]) for event in events if event.data["what"] == "sent"}
    assert len(sent) > 2 * SECONDS, "heartbeats are recorded"
    return sorted(sent - received)
