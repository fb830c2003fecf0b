"""Keeps ``membership.file`` up to date, and reads the operator's move orders; see `zraft.config.members`.

That file has the endpoints of all members. A *move order* comes from ``zraft member move``, and tells this node the new
endpoints of a member before the log has them.
"""

from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor

from loguru import logger

from zraft.config import Config
from zraft.config.members import read_members, read_orders, write_members, write_orders
from zraft.files import why_unwritable
from zraft.node.network.connection_limit import RareWarning
from zraft.raft.types import Endpoints, NodeId, Order


class MemberFile:
    """Writes the members' endpoints and reads move orders, in a thread: the event loop must not wait for a disk."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.recorded = read_members(config)
        """The members' endpoints that the file has, or will have in a moment."""
        self.orders: Mapping[NodeId, Order] = read_orders(config)
        """The orders of ``zraft member move`` as last read. The mapping is replaced only when they have changed."""
        self._writer = ThreadPoolExecutor(1, "members")
        self._reading: Future[None] | None = None
        self._warn = RareWarning(logger.warning)

    def renew_orders(self, done: Mapping[NodeId, Order]) -> None:
        """Reread the move orders in the background, and delete those in `done` from their file."""
        if self._config.membership.file is not None and (self._reading is None or self._reading.done()):
            self._reading = self._writer.submit(self._renew_orders, done)

    def _renew_orders(self, done: Mapping[NodeId, Order]) -> None:
        found = read_orders(self._config)
        kept = {node: each for node, each in found.items() if done.get(node) != each}
        if kept != self.orders:
            self.orders = kept
        try:
            if kept != found:
                write_orders(self._config, kept)
        except OSError as error:
            self._warn(f"cannot delete {error.filename}, whose moves are done: {why_unwritable(error)}")

    def record(self, members: Mapping[NodeId, Endpoints]) -> None:
        """Write the members' endpoints to ``membership.file``, if it is configured and they have changed."""
        if self._config.membership.file is not None and members != self.recorded:
            self.recorded = dict(members)
            self._writer.submit(self._write)

    def _write(self) -> None:
        try:
            write_members(self._config, self.recorded)
        except OSError as error:
            text = "cannot record the members in {}, where commands look for them while this node is down: {}"
            logger.warning(text, self._config.membership.file, why_unwritable(error))
