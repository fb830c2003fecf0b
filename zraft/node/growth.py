"""Keeps a cluster of one from growing while its node would found another cluster after the loss of its data.

A node that is the only initial voter needs no vote to found a cluster. So if it lost its disk, and started while the
later members did not answer, it would lead an empty cluster with the same id. ``join: true`` prevents that.
"""

from collections.abc import Callable
from functools import partial

from loguru import logger

from zraft.config import Config
from zraft.config.loading import load_again
from zraft.node.background_reads import BackgroundReads
from zraft.raft.types import NodeId


def check_growth(
    started: Config, node: NodeId, reads: BackgroundReads, then: Callable[[str], None], now_ms: float
) -> None:
    """Tell `then` why the only voter `node` may add no member; empty if it may.

    The file counts as it is now, since the next start reads that. If the nodes are not listed in a file, or the file
    cannot be read, the configuration with which the node has `started` counts.
    """

    def judge(config: Config, fix: str) -> None:
        why = (
            f"{node} would found a second cluster if it lost its data, so it adds no member; set join: true for {node}"
            f" in {fix}"
        )
        then(why if config.initial_voters == (node,) else "")

    def unreadable(why: str) -> None:
        logger.warning("cannot read {} again: {}", started.path, why)
        judge(started, f"{started.path}, and repair that file, which {node} cannot read (see its log)")

    if started.discovery.dns is not None:  # A replica without data gets another id.
        then("")
    elif "nodes" in started.origins or not started.path:
        judge(started, f"{started.origins.get('nodes', 'its configuration')}, and restart it")
    else:
        use = partial(judge, fix=f"{started.path} on its host, and try again; that needs no restart")
        reads.begin(partial(load_again, started.path), use, unreadable, now_ms)
