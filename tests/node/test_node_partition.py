"""Injected network partitions at one node."""

from typing import Any

from zraft.node.network.transport import FaultyLinks
from zraft.wire.events import Event, Publisher
from zraft.wire.requests import LinkFaults, Outcome


class Links:
    """A transport without sockets."""

    lost_to: frozenset[str] = frozenset()
    deaf_to: frozenset[str] = frozenset()


class Bench:
    """The `FaultyLinks` of one node, with their log lines and events."""

    def __init__(self, *, enabled: bool = True) -> None:
        self.links, self.lines, self.events = Links(), list[str](), list[Event]()
        publisher = Publisher("c", "n1", 1, lambda: 0, self.events.append)
        self.cuts = FaultyLinks("enabled" if enabled else "disabled", self.links, publisher, self.lines.append)

    @property
    def told(self) -> list[dict[str, Any]]:
        return [event.data for event in self.events if event.kind == "fault"]


def test_links_are_cut_and_restored() -> None:
    bench = Bench()
    assert bench.cuts.apply(LinkFaults(7, ("n2", "n3"), ("n3", "n4"))).outcome == Outcome.DONE
    assert (bench.links.lost_to, bench.links.deaf_to) == ({"n2", "n3"}, {"n3", "n4"})
    expected = [
        "fault: partitioned from n3",
        "fault: messages to n2 are dropped",
        "fault: messages from n4 are dropped",
    ]
    assert bench.cuts.warnings == expected
    assert bench.cuts.apply(LinkFaults(8)).id == 8
    assert not bench.links.lost_to
    assert not bench.links.deaf_to
    assert bench.cuts.warnings == []
    assert bench.told == [{"lost_to": ["n2", "n3"], "deaf_to": ["n3", "n4"]}, {"lost_to": [], "deaf_to": []}]
    assert bench.lines == ["; ".join(expected), "fault: all links restored"]


def test_repeated_request_is_not_reported() -> None:
    bench = Bench()
    for id in (1, 2):
        assert bench.cuts.apply(LinkFaults(id, ("n2",), ("n2",))).outcome == Outcome.DONE
    assert len(bench.told) == len(bench.lines) == 1


def test_disabled_faults_reject_request() -> None:
    bench = Bench(enabled=False)
    reply = bench.cuts.apply(LinkFaults(1, ("n2",), ("n2",)))
    assert reply.outcome == Outcome.INVALID
    assert "cluster.faults: enabled" in reply.message
    assert not bench.links.lost_to
    assert not bench.told
