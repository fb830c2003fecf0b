"""What a leader hook has started is stopped, or zraft says that it is not; `promises_witness` has the trial."""

import pytest

from tests.promises import promises_witness
from tests.promises.promises_copies import Copy, unnamed
from tests.promises.promises_witness import Action, plan
from tests.support.measuring import LIMIT_S, size
from tests.support.sandbox import Sandbox

SOAK_SEEDS = (1, 2, 3)
SOAK_STEPS = 300
OLD = Copy("n1", "release0", "pair0")
NEW = Copy("n2", "release1", "pair0")


def status(level="OK", text="Leader: n2.", advice="", warning=None):
    nodes = [{"node": "n1", "warnings": warning and [warning]}, {"node": "n2", "warnings": []}]
    return {"verdict": {"level": level, "text": text, "advice": advice}, "nodes": nodes}


@pytest.mark.processes
@pytest.mark.timeout(2 * LIMIT_S)
@pytest.mark.parametrize("seed", size((6,), SOAK_SEEDS))
def test_each_copy_too_many_is_named(place: Sandbox, seed: int) -> None:
    promises_witness.run(place, seed, size(10, SOAK_STEPS))


@pytest.mark.processes
@pytest.mark.timeout(2 * LIMIT_S)
@pytest.mark.parametrize("seed", size((6,), SOAK_SEEDS[:1]))
def test_planned_operations_power_no_host_off(place: Sandbox, seed: int) -> None:
    promises_witness.run(place, seed, size(10, SOAK_STEPS), has_power_off=True)


def test_rule_excepts_only_the_allowed_copy() -> None:
    beside = NEW._replace(release="release0")
    assert unnamed([OLD, NEW, beside], NEW, "", status()) == [OLD, beside]
    assert unnamed([NEW], None, "", status()) == [NEW]


@pytest.mark.parametrize(
    ("error", "said"),
    [
        ("zraft: the old service may still be up on n1.", status()),
        ("", status("FAILING", "the follower script keeps failing on the former leader n1: exit code 1.")),
        ("", status("DEGRADED", advice="n1 was stopped: zraft cluster start n1")),
        ("", status(warning="the follower hook failed")),
    ],
)
def test_rule_accepts_a_copy_only_on_the_named_node(error, said) -> None:
    assert unnamed([OLD, NEW], None, error, said) == [NEW]


@pytest.mark.parametrize(
    ("error", "said"),
    [
        ("zraft: note: n1 restarted\nzraft: no leader", status()),
        ("zraft: cannot read logs/n1.log", status()),
        ("", status(advice="n1 gets no failback")),
        (
            "",
            status(
                "DEGRADED",
                "Leader: n1.",
                "The job has been running on n1 for 5 s.  n1 is drained. Run: zraft member undrain n1",
            ),
        ),
        ("", status("DEGRADED", warning="the disk is slow")),
    ],
)
def test_rule_takes_no_passing_mention_for_a_name(error, said) -> None:
    assert unnamed([OLD, NEW], NEW, error, said) == [OLD]


@pytest.mark.parametrize("seed", SOAK_SEEDS)
def test_plan_has_all_actions_and_can_be_replayed(seed: int) -> None:
    steps = [*plan(seed, SOAK_STEPS)]
    assert {step.action for step in steps} == {*Action}
    assert [*plan(seed, 20)] == steps[:20]
