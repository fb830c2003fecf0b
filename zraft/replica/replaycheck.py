"""Notices when a changed class makes another state of the same log.

Nodes that all get the new class at once replay their logs alike, so no comparison between them would show it. Therefore a node that
stops cleanly keeps the digests of its `Replicated` classes. After the next start it compares them at the same entry. It only warns:
the user may have meant it, and a class that is not deterministic would otherwise never start again.
"""

from collections.abc import Callable

from zraft.machines.state import Machines
from zraft.wire.comparison import Digests

SNAPSHOT_BYTES_MAX = 16 << 20
"""With a larger snapshot, no digests are made: that would hold up the event loop."""


class ReplayCheck:
    """The digests of the last clean stop, and what has come of them.

    Parameters
    ----------
    machines
        The replicated state.
    before
        What `digests` has returned in an earlier process.
    log
        Called with level and line.
    """

    def __init__(self, machines: Machines, before: Digests | None, log: Callable[[str, str], None]) -> None:
        self._machines, self._before, self._log = machines, before or Digests(0), log
        self.at = self._before.at
        """The entry after which to call `compare`."""
        self.warnings: list[str] = []

    def compare(self) -> None:
        """Warn of each machine whose state is another one than before the stop."""
        found = self._machines.digests(self._before.machines).machines
        for name, digest in self._before.machines.items():
            if found.get(name, digest) != digest:
                self.warnings.append(
                    f"the machine {name} has another state after entry {self.at} than before this node's restart: its class"
                    " makes something else of the log now. Unless you want that, keep the old way for the entries of the old"
                    " version (self.at.version), and restart before the next snapshot"
                )
                self._log("WARNING", self.warnings[-1])

    def digests(self, snapshot_bytes: int) -> Digests | None:
        """Return what to keep at a stop between two entries; None if there is nothing, or if the earlier digests must stay."""
        own = self._machines.own
        names = own.in_force.keys() - own.ungated
        if not names or self.warnings or self._machines.index < self.at or snapshot_bytes > SNAPSHOT_BYTES_MAX:
            return None
        digests = self._machines.digests(names)
        return digests if digests.machines else None
