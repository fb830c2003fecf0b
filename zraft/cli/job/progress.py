"""The progress line that counts the restarted nodes while a change of the job is applied."""

import sys
from collections.abc import Sequence

from zraft.raft.types import NodeId


class Restarts:
    """Counts the restarts of `count` nodes. If `is_live`, it shows the count on one line of the terminal.

    `stopped` are the nodes that were not running before. The final line does not count them as restarted.
    """

    def __init__(self, count: int, stopped: Sequence[NodeId], *, is_live: bool) -> None:
        self._count = count
        self._stopped = stopped
        self._is_live = is_live
        self._done: list[NodeId] = []
        self._shown = ""
        self._show_count()

    def add(self, node: NodeId) -> None:
        """Record that a node is back."""
        self._done.append(node)
        self._show_count()

    def finish(self) -> str:
        """Erase the progress, and return the line that stays; empty if no running node was restarted."""
        self._show("")
        restarted = [name for name in self._done if name not in self._stopped]
        if not restarted:
            return ""
        which = restarted[0] if len(restarted) == 1 else f"{len(restarted)} nodes"
        return f"Restarted {which} to apply the change."

    def _show_count(self) -> None:
        self._show(f"Restarting nodes: {len(self._done)} of {self._count} ...")

    def _show(self, text: str) -> None:
        if self._is_live:
            sys.stdout.write(f"\r{'':{len(self._shown)}}\r{text}")
            sys.stdout.flush()
            self._shown = text
