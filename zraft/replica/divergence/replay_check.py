"""Warns when a changed class replays the same log to a different state.

Nodes that all get the new class at once replay their logs alike, so no comparison between them would show it.
Therefore a node that stops cleanly keeps the digests of its `Replicated` classes. After the next start it compares
them at the same entry. It only warns: the user may have meant it, and a class that is not deterministic would
otherwise never start again.

A `Digester` of its own makes the digests, so the event loop goes on, and so does a comparison between nodes.
"""

from collections.abc import Callable
from functools import partial
from math import inf

from zraft.machines.state import Machines
from zraft.replica.environment import Digester
from zraft.wire.comparison import Digests
from zraft.wire.confidential import Confidential

WITHIN_MS = 600_000
"""The timeout for computing the digests after a restart."""


class ReplayCheck:
    """Compares the state after a restart with the digests of the last clean stop.

    `before` is what `digests` has returned in an earlier process.
    """

    def __init__(
        self, machines: Machines, digester: Digester, before: Digests | None, log: Callable[[str, str], None]
    ) -> None:
        self._machines = machines
        self._digester = digester
        self._before = before or Digests(0)
        self._log = log
        self.at = self._before.at
        """The entry after which to call `compare`."""
        self.is_comparing = False
        """Whether the digests of the replayed state are being computed, so that `turn` must be called."""
        self._until = inf
        """When to give up the comparison."""
        self.warnings: list[str] = []

    def compare(self, now: float) -> None:
        """Begin to make the digests of the present state."""
        self.is_comparing = True
        self._until = now + WITHIN_MS
        self._digester.begin(self.at, partial(self._machines.digests, self._before.machines))

    def turn(self, now: float) -> None:
        """Conclude the comparison if its digests are ready, or late. It needs no deadline: heartbeats cause turns."""
        if not self.is_comparing:
            return
        found = self._digester.take()
        if found is not None or now >= self._until:
            self._conclude()

    def _conclude(self) -> None:
        """Warn of each machine whose replayed state differs from its state before the stop."""
        self.is_comparing = False
        found = self._take("the replay of the log")
        for name, digest in self._before.machines.items():
            if found.machines.get(name, digest) != digest:
                self.warnings.append(
                    f"the state machine {name} has another state after entry {self.at} than before this node's"
                    " restart: its class makes something else of the log now. Unless you want that, keep the old way"
                    " for the entries of the old version (self.at.version), and restart before the next snapshot"
                )
                self._log("WARNING", self.warnings[-1])

    def _take(self, what: str) -> Digests:
        """Stop the digester and return its digests. If it has failed, log that `what` is not checked."""
        found = self._digester.take() or Digests(0, failure="did not finish in time")
        self._digester.cancel()
        if found.failure:
            extent = " in full" if found.machines else ""
            line = f"{what} is not checked{extent}"
            self._log("WARNING", Confidential(f"{line}: this node {found.failure}", line))
        return found

    def digests(self, wait: Callable[[], object]) -> Digests | None:
        """Compute the digests to save at a clean stop; None if there are none, or the earlier ones must stay.

        Call it between two entries. `wait` returns when the digester has finished, or when the stop can wait no longer.
        """
        if self.is_comparing:
            wait()
            is_late = self._digester.take() is None
            self._conclude()
            if is_late:
                return None
        own = self._machines.own
        names = own.enabled.keys() - own.ungated  # The user's `Replicated` classes.
        if not names or self.warnings or self._machines.index < self.at:
            return None
        self._digester.begin(self._machines.index, partial(self._machines.digests, names))
        wait()
        found = self._take("the next replay of the log")
        return Digests(found.at, found.machines) if found.machines else None
