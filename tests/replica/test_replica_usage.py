"""A used machine needs a comparison of states until one has completed."""

import msgspec
import pytest

import zraft
from tests.replica.virtual_classes import WithClasses
from zraft.raft.types import EntryId
from zraft.replica.usage import Usage
from zraft.wire.comparison import Inquiry, Verification
from zraft.wire.requests import Outcome, VerifyRequest


class Counter(zraft.Replicated):
    value: int = 0


@pytest.mark.parametrize(
    ("term", "digests_at", "expected"),
    [(1, 5, ("b",)), (1, 0, ("b",)), (2, 0, ("a", "b"))],
    ids=["running", "complete", "aborted"],
)
def test_compared_machine_counts_as_used_again_only_after_an_abort(
    term: int, digests_at: int, expected: tuple[str, ...]
) -> None:
    usage = Usage(WithClasses({"a": Counter, "b": Counter}).led().machines)
    usage.note("a")
    usage.note("b")
    usage.ordered(EntryId(1, 5), ["a"])
    assert usage.report(Inquiry(term, 0, (), digests_at, ())) == expected


def test_ordered_comparison_gets_the_digests_of_all_nodes() -> None:
    cluster = WithClasses({"a": Counter})
    cluster.call(cluster.led(), VerifyRequest(0, 0, 5_000))
    cluster.run(1_500)
    reply = cluster.call(cluster.led(), VerifyRequest(0, 0, 5_000))
    assert reply.outcome == Outcome.DONE
    assert msgspec.convert(reply.result, Verification).digests["a"].keys() == {node.id for node in cluster.running}
