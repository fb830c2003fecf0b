"""Clones and rollbacks beside crashes, cuts and changes of the membership, with 2 to 5 voters."""

import os
from collections import Counter

import msgspec
import pytest

from tests.support.measuring import size
from zraft.simulation.plan import COPY_FAULTS, Plan, draw
from zraft.simulation.run import run

pytestmark = pytest.mark.long
SEEDS = int(os.environ.get("ZRAFT_SEEDS", size(8, 16)))
OTHERS = ("kill", "isolate", "split", "single_link", "transfer", "member_add", "member_replace", "member_remove")


def plan(seed: int) -> Plan:
    drawn = draw(seed, nodes=2 + seed % 4, faults=(*COPY_FAULTS, *OTHERS))
    return msgspec.structs.replace(drawn, faults=dict.fromkeys(COPY_FAULTS, 4 * drawn.election_upper_ms) | drawn.faults)


@pytest.mark.timeout(60 + 15 * SEEDS)
@pytest.mark.soak
def test_copies_of_disks_lose_nothing() -> None:
    hits = Counter()
    for seed in range(SEEDS):
        report = run(plan(seed))
        assert not report.violation, seed
        hits.update(report.hits)
    assert min(hits[kind] for kind in ("clone", "moved", "rolled_back", "member_add")) > 0
