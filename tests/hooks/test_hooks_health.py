"""`CheckState`: histories of a health check that runs every two seconds."""

from typing import Any

import msgspec
import pytest

from tests.hooks.scheduler_rig import guard_report
from zraft.hooks.deciding.health_check import CheckContext, CheckSettings, CheckState
from zraft.hooks.guard.protocol import ORDERS, flaw

SETTINGS = CheckSettings(
    ("/check", "-q"), "n1", "demo", {"PATH": "/bin", "SECRET": "x"}, "/srv", 2_000, 1_000, rise=2, fall=3
)


class Checked(CheckState):
    """A check with a clock."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(msgspec.structs.replace(SETTINGS, **settings))
        self.now, self.context = 0.0, CheckContext()

    def run(self, code: int | None, reason: str = "exit", **changed: Any) -> str:
        """Let the next run come and end; return what people are told."""
        self.now = max(self.now, self._due_at)  # A regular run, also after a start of the leader script.
        self.observe(self.context, self.now)
        order = self.order = self.tick(self.now)
        assert order is not None
        signal = 9 if code is None else None
        ended = {"kind": "ended", "exit_code": code, "signal": signal, "duration_ms": 1, "reason": reason, "late_ms": 0}
        return self.reported(guard_report({"seq": order["seq"], **ended, **changed}))


def test_check_runs_at_each_interval_and_never_twice() -> None:
    health = CheckState(SETTINGS)
    first = health.tick(50)
    assert first is not None
    assert flaw(first, ORDERS) is None
    assert first["env"] == {
        "PATH": "/bin",
        "PYTHONUNBUFFERED": "1",
        "ZRAFT_NODE": "n1",
        "ZRAFT_CLUSTER": "demo",
        "ZRAFT_ROLE": "follower",
        "ZRAFT_LEADER": "",
        "ZRAFT_LEADER_HOST": "",
    }
    assert (first["argv"], first["timeout_ms"]) == (["/check", "-q"], 1_000)
    health.reported(guard_report({"kind": "failed", "seq": first["seq"], "exit_code": 127, "reason": "gone"}))
    assert health.deadline == 2_050
    assert health.tick(60) is None
    assert health.tick(2_050) is not None
    assert health.tick(4_050) is None, "the second has not ended"


def test_run_that_is_due_waits_for_the_last_and_no_longer() -> None:
    health = Checked(timeout_ms=5_000)
    assert health.tick(0) is not None
    assert [health.tick(2_000), health.tick(4_000)] == [None, None]
    assert health.deadline > 4_000, "the node must not spin meanwhile"
    health.reported(guard_report({"kind": "ended", "seq": 1, "exit_code": None, "reason": "timeout"}))
    assert health.tick(5_000) is not None


def test_probe_that_outlasts_the_interval_counts_as_the_regular_run() -> None:
    health = Checked(timeout_ms=5_000, fall=1)
    health.run(0)
    health.observe(CheckContext(leader_run=1), 100)
    probe = health.tick(400)
    assert probe is not None
    assert health.tick(2_000) is None
    health.reported(guard_report({"kind": "ended", "seq": probe["seq"], "exit_code": None, "reason": "timeout"}))
    assert not health.fit


@pytest.mark.parametrize(("timeout_ms", "round_ms"), [(1_000, 3_000), (5_000, 10_000)])
def test_round_allows_for_the_run_that_has_just_begun(timeout_ms: int, round_ms: int) -> None:
    assert Checked(timeout_ms=timeout_ms).result.round_ms == round_ms


def test_fitness_changes_after_results_in_a_row() -> None:
    health = Checked()
    assert health.result.is_unchecked and not health.fit
    assert "passed" in health.run(0)
    assert [health.run(1), health.run(1), health.run(0), health.run(1), health.run(1)] == [""] * 5
    assert health.fit and health.result.failure == ""
    assert health.run(7) == "health check failed: this node is not fit to lead: exit code 7"
    assert not health.fit and health.result.failure == "exit code 7"
    assert [health.run(0), health.run(1), health.run(0)] == [""] * 3
    assert not health.fit
    assert health.run(0) == "health check passed: this node is fit to lead"
    assert health.fit


@pytest.mark.parametrize(
    ("end", "says"),
    [
        ({"code": None, "reason": "timeout"}, "it timed out after the --check-timeout of 1 s"),
        ({"code": None}, "signal 9"),
        ({"code": 0, "reason": "timeout"}, "it timed out after the --check-timeout of 1 s"),
        ({"code": None, "kind": "failed", "reason": "/check: no such file"}, "/check: no such file"),
    ],
)
def test_other_endings_are_failures_with_reason(end: dict[str, Any], says: str) -> None:
    health = Checked()
    health.run(0)
    told = [health.run(**end) for _ in range(3)]
    assert told == ["", "", f"health check failed: this node is not fit to lead: {says}"]


def test_other_reports_are_ignored() -> None:
    health = Checked()
    order = health.tick(0)
    assert order is not None
    assert health.reported(guard_report({"kind": "output", "seq": order["seq"], "line": "x"})) == ""
    assert health.reported(guard_report({"kind": "ended", "seq": 99, "exit_code": 1, "reason": "exit"})) == ""
    assert health.tick(2_000) is None


def test_node_is_unfit_from_a_failed_first_run() -> None:
    health = Checked()
    health.run(1)
    assert (health.result.failure, health.result.is_unchecked) == ("exit code 1", False)
    assert [health.run(0), health.fit, bool(health.run(0)), health.fit] == ["", False, True, True]


@pytest.mark.parametrize(("codes", "is_fit"), [([1] * 7, True), ([1] * 8, False), ([0, 1, 1, 1], False)])
def test_start_period_lasts_until_its_end_or_the_first_success(codes: list[int], is_fit: bool) -> None:
    health = Checked(start_period_ms=9_000)
    health.run(0)
    health.context = CheckContext(leader_run=2)
    for code in codes:
        health.run(code)
    assert (health.fit, health.order["env"]["ZRAFT_ROLE"]) == (is_fit, "leader")
    assert health.result.is_unproven == all(codes)


def test_run_that_began_in_another_role_does_not_count() -> None:
    health = Checked(fall=1)
    health.run(0)
    order = health.tick(2_000)
    health.observe(CheckContext(leader_run=2), 2_010)
    health.reported(guard_report({"kind": "ended", "seq": order["seq"], "exit_code": 1, "reason": "exit"}))
    assert health.fit


def test_pass_after_a_single_failure_is_a_recovery() -> None:
    health = Checked()
    counts = [(health.run(code), health.result.recoveries)[1] for code in (0, 0, 1, 0)]
    assert counts == [1, 1, 1, 2]


def test_log_gets_the_last_line_of_a_failed_check() -> None:
    health = Checked()
    health.tick(0)
    health.reported(guard_report({"kind": "output", "seq": 1, "line": "replica is stale"}))
    line = health.reported(guard_report({"kind": "ended", "seq": 1, "exit_code": 1, "reason": "exit"}))
    assert line.endswith("exit code 1: replica is stale") and health.result.failure == "exit code 1"


@pytest.mark.parametrize("is_required", [True, False])
def test_job_start_runs_only_a_required_check_at_once(is_required: bool) -> None:
    health = Checked(is_required=is_required)
    health.run(0)
    health.observe(CheckContext(job_starts=1), 100)
    assert (health.tick(100) is not None) is is_required
    assert health.tick(101) is None


def test_run_that_began_before_job_start_does_not_count_for_it() -> None:
    health = Checked(is_required=True)
    passed = {"kind": "ended", "exit_code": 0, "reason": "exit"}
    assert health.tick(0) is not None
    health.observe(CheckContext(job_starts=1), 100)
    assert health.deadline > 100, "no run can begin beside the active one"
    health.reported(guard_report({**passed, "seq": 1}))
    assert health.result.passed_after_start == 0
    assert health.tick(100) is not None
    health.reported(guard_report({**passed, "seq": 2}))
    assert health.result.passed_after_start == 1


@pytest.mark.parametrize(
    ("is_required", "leader_run", "codes", "is_fit"),
    [(True, 0, [1], False), (True, 0, [0, 1], True), (False, 0, [1], True), (True, 2, [1], True)],
    ids=["first run", "later run", "not required", "beside the job"],
)
def test_first_failure_after_job_start_decides_alone_if_the_job_waits_for_it(
    is_required: bool, leader_run: int, codes: list[int], is_fit: bool
) -> None:
    health = Checked(is_required=is_required)
    health.run(0)
    health.context = CheckContext(leader_run=leader_run, job_starts=1)
    for code in codes:
        health.run(code)
    assert health.fit is is_fit
