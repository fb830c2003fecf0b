"""What a node does when a divergence of its state begins, changes or ends."""

from collections.abc import Callable

import msgspec

from zraft.machines.kv.commands import CHANGES
from zraft.replica.divergence.node import Differences
from zraft.replica.job.placement import Placement
from zraft.replica.requests.query_watches import QueryWatches
from zraft.replica.requests.watches import Watches
from zraft.wire.comparison import Difference
from zraft.wire.event_types import DifferenceEvent
from zraft.wire.events import Publisher


class Consequences(msgspec.Struct):
    """Lets other nodes lead, publishes the divergence, and refuses the watches that would get wrong answers."""

    differences: Differences
    placement: Placement
    watches: Watches
    query_watches: QueryWatches
    publisher: Publisher
    publish_status: Callable[[], None]

    def __call__(self, difference: Difference) -> None:
        """Handle a change of `differences`."""
        current = self.differences.by_machine
        refusal = self.differences.refusal
        self.placement.set_differs(differs=bool(refusal()))
        event = DifferenceEvent(
            what="found" if difference.machine in current else "ended",
            machine=difference.machine,
            text=difference.text,
            standing=msgspec.to_builtins(list(current.values())),
        )
        self.publisher.publish(event)
        self.publish_status()
        if why := refusal(CHANGES):  # Watches read the changes of the key-value store.
            self.watches.refuse_all(why)
        if why := refusal(difference.machine):
            self.query_watches.refuse_all(why)
