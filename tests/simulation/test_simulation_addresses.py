"""Addresses that lead to the wrong nodes do no harm; without the check of the addressee, votes go to the wrong candidate."""

from itertools import islice

import msgspec
import pytest

from zraft.replica.membership.addressee import Addressee
from zraft.simulation.invariants import InvariantChecker
from zraft.simulation.plan import ADDRESS_FAULTS, Plan, draw
from zraft.simulation.run import run


def plan(seed: int, kind: str) -> Plan:
    """Return a plan with one kind of fault, and with election timeouts so close that nodes stand at the same time."""
    drawn = draw(seed, nodes=3, faults=())
    upper = 1.1 * drawn.election_lower_ms
    return msgspec.structs.replace(
        drawn,
        faults={kind: 10 * upper},
        election_upper_ms=upper,
        spare=0,
        clients=1,
        events=3_000,
        priorities=(1, 1, 1),
    )


@pytest.mark.medium
@pytest.mark.parametrize("kind", ADDRESS_FAULTS)
def test_wrong_addresses_break_nothing(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    report = run(plan(1, kind))
    assert not report.violation and report.hits[kind]
    monkeypatch.setattr(Addressee, "accepts", lambda *_: True)
    assert run(plan(1, kind)).broken == "I26"


@pytest.mark.medium
def test_unchecked_addressee_elects_with_anothers_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Addressee, "accepts", lambda *_: True)
    monkeypatch.setattr(InvariantChecker, "check_received", lambda *_: None)
    reports = (run(plan(seed, "rotated_addresses")) for seed in range(60))
    (found,) = islice((report for report in reports if report.broken == "I1"), 1)
    assert "did not give it" in found.violation
