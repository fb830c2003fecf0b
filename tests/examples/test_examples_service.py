"""``scripts/examples/service`` with a fake systemctl that keeps the units of each machine as files."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.examples.hooked import EXAMPLES, run_as_hook, three_nodes
from tests.support.awaiting import eventually
from tests.support.executables import write_program

pytestmark = pytest.mark.processes

SERVICE = EXAMPLES / "service" / "service"
SYSTEMCTL = """#!/bin/sh
# systemctl of the machine ZRAFT_NODE: units are files beside this one; `stuck` is one that cannot be stopped.
machine="$(dirname "$0")/$ZRAFT_NODE"
mkdir -p "$machine"
case $1 in
  start) touch "$machine/$2" ;;
  stop) [ -e "$machine/stuck" ] || rm -f "$machine/$2" ;;
  is-active) [ "$2" = --quiet ] && [ -e "$machine/$3" ] ;;
  *) exit 2 ;;
esac
"""


class Machines:
    """The units that are active on each machine."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.systemctl = write_program(place / "systemctl", SYSTEMCTL)

    def active(self, node: str) -> list[str]:
        return sorted(path.name for path in (self.place / node).glob("*"))

    def run(self, event: str, *units: str, code: int = 0) -> str:
        done = run_as_hook([SERVICE, *units], event, code=code, SYSTEMCTL=str(self.systemctl))
        return done.stderr if code else done.stdout


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    return Machines(tmp_path)


def test_leader_runs_primary_and_others_run_standby(machines: Machines) -> None:
    for event, active in (
        ("follower", ["standby"]),
        ("follower", ["standby"]),
        ("leader", ["primary"]),
        ("leader", ["primary"]),
        ("follower", ["standby"]),
        ("leader", ["primary"]),
        ("stop", []),
        ("stop", []),
    ):
        machines.run(event, "primary", "standby")
        assert machines.active("n1") == active, event


def test_service_works_without_standby(machines: Machines) -> None:
    for event, active in (("follower", []), ("leader", ["primary"]), ("follower", []), ("stop", [])):
        machines.run(event, "primary")
        assert machines.active("n1") == active, event


def test_primary_that_does_not_stop_is_failure(machines: Machines) -> None:
    machines.run("leader", "primary", "standby")
    (machines.place / "n1" / "stuck").touch()
    said = machines.run("follower", "primary", "standby", code=1)
    assert said == "service: primary is still active; see systemctl status primary\n"
    assert machines.active("n1") == ["primary", "stuck"]


def test_missing_units_are_configuration_error(machines: Machines) -> None:
    assert "run me by zraft, with run:" in machines.run("leader", code=126)


def test_exactly_one_machine_runs_primary() -> None:
    more = f"run: [{SERVICE}, primary, standby], env: {{SYSTEMCTL: PLACE/systemctl}}, timeout_ms: 3000"
    program = f"{{{more}}}"
    with three_nodes(leader=f"{{{more}, mode: oneshot}}", follower=program, stop=program) as clusters:
        machines = Machines(clusters.place)
        clusters.ready("--nodes", "3")

        def state() -> dict[str, list[str]]:
            return {node: machines.active(node) for node in ("n1", "n2", "n3")}

        def primary_at(node: str) -> bool:
            return state() == {other: ["primary" if other == node else "standby"] for other in state()}

        first = clusters.leader()
        eventually("the leader is the primary", lambda: primary_at(first))
        second = next(node for node in state() if node != first)
        clusters.run("leader", "--transfer", second)
        eventually("the new leader is the primary", lambda: primary_at(second))
        clusters.control_line("kill", second)
        eventually("another is the primary", lambda: any(primary_at(node) for node in state() if node != second))
        running = ["running"] * 3
        eventually("the killed node is back", lambda: [row["state"] for row in clusters.status().values()] == running)
        clusters.leader()
        clusters.end()
        assert set(map(tuple, state().values())) == {()}, "all units are stopped with their nodes"
