"""``zraft escort``, on fake nodes.

The commands run in this process; tests/cluster runs them as processes, on real nodes.
"""

from typing import Any

import pytest

from tests.client.escort_fakes import Fakes
from tests.client.fake_cluster import FakeCluster
from tests.client.typed_commands import TypedCommands
from zraft.machines.escort.commands import March, Move
from zraft.wire import requests


class Shell(TypedCommands):
    """Runs ``zraft escort`` against three fake nodes."""

    def __init__(self, fakes: Fakes) -> None:
        super().__init__(fakes.cluster, "escort", options_at=1)


@pytest.fixture
def fakes(cluster: FakeCluster) -> Fakes:
    """Return three fake nodes that have their positions."""
    fakes = Fakes(cluster)
    fakes.attend()
    return fakes


@pytest.fixture
def shell(fakes: Fakes) -> Shell:
    """Return a shell for these nodes."""
    return Shell(fakes)


def at_each_look(cluster: FakeCluster, do: Any) -> None:
    """Call `do` before each query is answered."""

    def behave(_: str, request: Any, __: Any) -> str:
        if isinstance(request, requests.Queries):
            do()
        return "serve"

    cluster.behaviour = behave


def test_move_accepts_common_number_formats(shell: Shell) -> None:
    assert shell.run("move 1 2") == "step 1: leader n1 at [1, 2]\n"
    assert shell.run("move -1 -0.5") == "step 2: leader n1 at [0, 1.5]\n"
    assert shell.run("move -- -1 0") == "step 3: leader n1 at [-1, 1.5]\n"
    row = {"step": 4, "term": 1, "leader": "n1", "move": [-0.001, 10], "leader_position": [-1.001, 11.5]}
    assert shell.json("move -.001 10") == row


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("move 1", "Missing argument 'Y'"),
        ("move 1 2 3", "unexpected extra argument"),
        ("move 1 -x", "'-x' is not a number"),
        ("move 1 --jsn 2", "unexpected extra argument"),
        ("move 0.0001 0", "more than three decimals"),
        ("move 1000000.5 0", "off the plane"),
        ("march", "Missing option '--to'"),
        ("march --to 1", "requires 2 arguments"),
        ("march --to 1 north", "'north' is not a number"),
        ("march --to 1 1 --every-ms 0", "--every-ms"),
        ("history --since 3", "No such option"),
    ],
)
def test_invalid_arguments_are_one_line_and_exit_code_2(shell: Shell, fakes: Fakes, line: str, says: str) -> None:
    assert shell.run(line, code=2) == ""
    assert says in shell.said
    assert shell.json("history") == []


@pytest.mark.medium
def test_no_cluster_is_exit_code_3(shell: Shell, cluster: FakeCluster) -> None:
    cluster.stop()
    for line in ("move 1 1", "march --to 1 1", "positions", "history"):
        shell.run(f"{line} --timeout 0.2", code=3)


def test_positions_are_printed_as_table_or_json(shell: Shell) -> None:
    shown = shell.json("positions")
    assert [(each["node"], each["role"]) for each in shown] == [
        ("n1", "leader"),
        ("n2", "follower"),
        ("n3", "follower"),
    ]
    assert shown[0] == {"node": "n1", "role": "leader", "position": [0, 0]}
    head, *lines = shell.run("positions").splitlines()
    assert head.split() == ["NODE", "ROLE", "POSITION"]
    assert [line.split(maxsplit=2) for line in lines] == [
        [each["node"], each["role"], str(each["position"])] for each in shown
    ]


def test_node_without_a_position_is_listed(cluster: FakeCluster) -> None:
    shell = Shell(Fakes(cluster))
    assert shell.json("positions")[1] == {"node": "n2", "role": "follower", "position": None}
    assert shell.run("positions").splitlines()[2].split() == ["n2", "follower", "-"]


def test_history_is_printed_as_table_or_json(shell: Shell) -> None:
    shell.run("move 1 2")
    shell.run("move -1 0.5")
    assert shell.json("history") == [
        {"step": 1, "term": 1, "leader": "n1", "move": [1, 2], "leader_position": [1, 2]},
        {"step": 2, "term": 1, "leader": "n1", "move": [-1, 0.5], "leader_position": [0, 2.5]},
    ]
    assert shell.run("history").splitlines()[2].split(maxsplit=3) == ["2", "1", "n1", "[-1, 0.5]  [0, 2.5]"]


def test_march_waits_until_it_arrives(shell: Shell, fakes: Fakes, cluster: FakeCluster) -> None:
    def step() -> None:
        march = fakes.cluster.machines.next_scheduled("escort", fakes.random)
        if march is not None:
            fakes.attend()

    at_each_look(cluster, step)
    printed = shell.run("march --to -2 0 --every-ms 1")
    assert printed == "march 1 to [-2, 0], a step every 1 ms\narrived at [-2, 0] after 2 steps\n"
    assert shell.run("march --to -2 0") == "arrived at [-2, 0] after 0 steps\n"
    ended = {"number": 3, "goal": [0, 0], "every_ms": 100, "steps": 2, "arrived": True}
    assert shell.json("march --to 0 0") == ended
    assert shell.run("positions").splitlines()[-1] == "march 3 to [0, 0]: arrived after 2 steps"


def test_detached_march_continues(shell: Shell, fakes: Fakes) -> None:
    assert shell.run("march --to 9 0 --detach") == "march 1 to [9, 0], a step every 100 ms\n"
    fakes.attend(2)
    assert shell.run("positions").splitlines()[-1] == "march 1 to [9, 0]: 2 steps taken, one every 100 ms"
    going = {"number": 2, "goal": [-9, 0], "every_ms": 50, "steps": 0, "arrived": False}
    assert shell.json("march --to -9 0 --detach --every-ms 50") == going


def test_replaced_march_is_exit_code_1(shell: Shell, fakes: Fakes, cluster: FakeCluster) -> None:
    at_each_look(cluster, lambda: fakes.commit(March((7_000, 7_000))))
    shell.run("march --to 5 5", code=1)
    assert shell.said.startswith("march 1 was replaced by another one to [7, 7]")


def test_march_without_status_is_reported_as_running(shell: Shell, cluster: FakeCluster) -> None:
    cluster.behaviour = lambda _, request, __: "swallow" if isinstance(request, requests.Queries) else "serve"
    shell.run("march --to 5 5 --timeout 1", code=3)
    assert shell.said.startswith("the march continues; see zraft escort positions --watch, once a majority is up")


def test_march_waits_for_its_goal_despite_moves(shell: Shell, fakes: Fakes, cluster: FakeCluster) -> None:
    looks: list[int] = []

    def happen() -> None:
        looks.append(1)
        fakes.commit(Move((0, 1_000) if len(looks) == 1 else (1_000, -1_000)))

    at_each_look(cluster, happen)
    assert shell.run("march --to 1 0 --every-ms 1").endswith("arrived at [1, 0] after 0 steps\n")
    assert len(looks) > 1
