"""Keeps ``membership.file`` up to date; see `zraft.config.members`."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from loguru import logger

from zraft.config import Config
from zraft.config.members import read_members, write_members
from zraft.files import why_unwritable
from zraft.raft.types import Endpoints, NodeId


class MemberFile:
    """Writes the file in a thread, since the event loop must not wait for a disk."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.recorded = read_members(config)
        """What the file has, or will have in a moment."""
        self._writer = ThreadPoolExecutor(1, "members")

    def record(self, members: Mapping[NodeId, Endpoints]) -> None:
        """Write these members, if there is such a file and it has others."""
        if self._config.membership.file is not None and members != self.recorded:
            self.recorded = dict(members)
            self._writer.submit(self._write)

    def _write(self) -> None:
        try:
            write_members(self._config, self.recorded)
        except OSError as error:
            text = "cannot record the members in {}, where commands look for them while this node is down: {}"
            logger.warning(text, self._config.membership.file, why_unwritable(error))
