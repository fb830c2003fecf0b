"""Foundings in the simulator give exactly one cluster, and the simulator finds foundings that do not."""

import inspect
from collections import Counter

import pytest

from tests.simulation.foundings import simulate_founding
from tests.support.measuring import size
from zraft.discovery import bootstrap
from zraft.simulation.violation import Violation

pytestmark = pytest.mark.long
SEEDS = range(1_000)


@pytest.mark.soak
def test_foundings_end_with_one_cluster():
    outcomes = [simulate_founding(seed) for seed in SEEDS[: size(400, len(SEEDS))]]
    assert all(len({each.cluster for each in outcome.identities} - {None}) == 1 for outcome in outcomes)
    assert {len(outcome.identities) for outcome in outcomes} == {3, 4, 5}
    seen_in = Counter(what for outcome in outcomes for what in +outcome.happened)
    for what in ("late", "stale", "lost", "partial", "failed", "crashed", "torn", "moved", "given up", "joined"):
        assert seen_in[what] > len(outcomes) / 10, seen_in


def test_founding_is_the_same_for_the_same_seed():
    assert simulate_founding(7) == simulate_founding(7) != simulate_founding(8)


FREES = "elif pledge.proposer in standings and standings[pledge.proposer].given_up >= pledge.number:"
MISTAKES = {
    "a timeout frees a pledge": (
        FREES,
        FREES[:-1] + " or now_ms > self.__dict__.setdefault(repr(pledge), now_ms) + 2 * PATIENCE_MS:",
    ),
    "another list frees a pledge": (FREES, FREES[:-1] + " or listed not in ((), pledge.initial_voters):"),
    "a stale answer without the proposal frees a pledge": (".given_up >= pledge.number", ".pledge != pledge"),
    "any proposal that was given up frees a pledge": (".given_up >= pledge.number", ".given_up"),
    "nothing frees a pledge": (FREES, "elif False:"),
    "a restart frees a pledge": ("self.identity = identity", "self.identity = replace(identity, pledge=None)"),
    "a second pledge replaces the first": ("self.identity.pledge is None:", "not self._proposes():"),
    "a pledge to an earlier proposal counts": ("each.pledge == proposal", "each.pledge and each.pledge.initial_voters == proposal.initial_voters"),
    "pledges are carried over to the next proposal": ("self._pledged = {me.node}", "self._pledged |= {me.node}"),
    "a majority of the pledges is enough": ("self._pledged.issuperset(proposal.initial_voters)", "len(self._pledged) > len(proposal.initial_voters) / 2"),
    "a proposer never gives up": ("if now_ms >= self._give_up_at or listed not in ((), pledge.initial_voters):", "if False:"),
    "proposals have the same number": ("me.given_up + 1", "1"),
    "fewer than expect are enough": ("len(standings) < expect", "len(standings) < expect - 1"),
}  # fmt: skip


@pytest.mark.parametrize("mistake", MISTAKES)
def test_foundings_find_a_mistake(mistake):
    right, wrong = MISTAKES[mistake]
    source = inspect.getsource(bootstrap)
    assert source.count(right) == 1
    changed = {"__name__": bootstrap.__name__, **vars(bootstrap)}
    exec(source[source.index("class Bootstrap:") :].replace(right, wrong), changed)
    with pytest.raises(Violation):
        all(simulate_founding(seed, changed["Bootstrap"]) for seed in SEEDS)
