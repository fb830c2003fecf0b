"""`zraft simulate --machine`: what it finds in a user's class, and how it says so."""

import json
import re
import shlex
import shutil
import subprocess
import sys

import msgspec
import pytest

from tests.replicated import simulated_classes
from zraft.cli import commands
from zraft.simulation.cluster import Simulation
from zraft.simulation.own.steps import Ending, Step
from zraft.simulation.own.trial import Trial
from zraft.simulation.plan import Recipe
from zraft.simulation.run import _run_cluster, run

pytestmark = pytest.mark.processes
SMALL = ("--nodes", "3", "--faults", "none", "--events", "1500", "--jobs", "1")
ADD = r"add\(name='[^']*'\), command"
CLOCK, RANDOMNESS, SET = "Likely cause: a clock", "Likely cause: randomness", "Likely cause: the order of a set"
RESTARTED = r"one that has restarted from its snapshot after command 1\."


def path(name):
    return f"{simulated_classes.__name__}:{name}"


def plan(name, events=1_500):
    return msgspec.structs.replace(Recipe(3, 3, (), 3, events, path(name)).plan(), snapshot_bytes=300)


def simulate(name, *words):
    return commands.run(["simulate", "--machine", path(name), *SMALL, *words])


def rare(*case):
    return pytest.param(*case, marks=pytest.mark.thorough)


@pytest.mark.parametrize(
    ("name", "told"),
    [
        ("Seconds", rf"^{ADD} 1, gives \d+ on one node and \d+ on another\. {CLOCK}.* self\.at\.time_ms[^.]*$"),
        rare("Stamped", rf"^after {ADD} 1, the state .* The field changed is datetime.* {CLOCK}"),
        ("Uuid", rf"^{ADD} 1, gives UUID\('[-0-9a-f]+'\) on one node .* {RANDOMNESS}"),
        ("SetOrder", rf"^{ADD} \d+, gives \[.*\] on one node and \[.*\] on another\. {SET}"),
        ("Pid", r"Likely cause: something that differs between processes[^.]*$"),
        ("ModuleCounter", rf"^{ADD} 2, gives 2 on one node and 1 on {RESTARTED} The module's variable NUMBERS is"),
        rare(
            "ClassCounter",
            rf"{RESTARTED} The class attribute ClassCounter\.count is 1 before that restart, and 0 after",
        ),
        rare("LateCounter", r"after command \d\d+\. The module's variable NUMBERS is"),
        ("NoRoom", rf"^{ADD} 1, raises AttributeError: .*'last'\. Only fields are stored"),
        ("Popping", r"^last\(\), a query after command \d+, changes the state\. The field names goes from \['"),
        ("HalfRefused", rf"^{ADD} 3, gives Empty\(\), but changes the state\. The field names goes from"),
        rare("HalfInvalid", rf"^{ADD} 1, gives the refusal 'no', but changes the state\."),
        ("WrongType", rf"^after {ADD} 1, snapshot\(\) fails: Refused: WrongType\.names holds"),
        ("Exiting", "has ended, with status 7"),
        ("Misspelled", r"simulated_calls\(\) returned \[\('opne'.* one of open"),
        ("ForgetfulTickets", rf"^after apply\(b'\w+'\), command 2, .*{RESTARTED} The field next is 2 before"),
        rare("CountedTickets", r"^query\(b''\), .* changes the state\. The field next goes from"),
        rare("SharedTickets", r"in the same process\. The class attribute SharedTickets\.sold is shared"),
        ("UnreadTickets", r"^after apply\(.* restore\(\) fails: ValueError: too many \(simulated_classes\.py, line"),
        rare("Today", CLOCK),
        rare("Year", CLOCK),
        rare("Weekday", CLOCK),
        rare("Dice", RANDOMNESS),
        rare("TimedTickets", rf"The field sold is .* {CLOCK}.* use at\.time_ms"),
        rare("RaffledTickets", SET),
        rare("HalfRestoredTickets", rf"^after apply\(b'\w+'\), command 1, .*{RESTARTED} The field next"),
    ],
)
def test_first_seed_names_the_mistake(name, told):
    report = run(Recipe(0, machine=path(name)).plan())
    assert report.blames_machine
    assert re.search(told, report.violation), report.violation


@pytest.mark.parametrize(
    "name",
    [
        "Innocent",
        pytest.param("Tagged", marks=pytest.mark.thorough),
        pytest.param("NoField", marks=pytest.mark.thorough),
        "PickledTickets",
    ],
)
def test_sound_class_is_not_accused(name):
    report = run(plan(name))
    assert report.violation == ""
    assert report.checked["I16"] > 0


def test_cluster_gets_drawn_commands_that_meet_earlier_answers():
    simulation = Simulation(plan("Queue", events=6_000))
    assert _run_cluster(simulation).violation == ""
    counter = Trial(path("Queue"), 0)
    counter.count([Step(*each) for each in simulation.context.own_commands.values()])
    assert all(counts[Ending.ACCEPTED] for counts in counter.counts.commands.values()), counter.counts


def test_commands_of_the_cluster_are_counted(monkeypatch):
    monkeypatch.setattr(Trial, "run", lambda self: None)
    assert run(plan("Names")).machine.total(Ending.ACCEPTED) > 0


def test_failure_of_the_cluster_is_explained_by_its_commands(monkeypatch):
    thorough = Trial.run
    monkeypatch.setattr(Trial, "run", lambda self, steps=None: steps and thorough(self, steps))
    plans = (Recipe(seed, 3, ("kill",), 3, 4_000, path("ForgetfulTickets")).plan() for seed in range(3, 13))
    reports = (run(msgspec.structs.replace(each, snapshot_bytes=300)) for each in plans)
    report = next(each for each in reports if each.violation)  # Not every seed restarts a node from a snapshot.
    assert report.events > 0
    assert "The field next is 2 before that restart" in report.violation


def test_first_mistake_ends_the_simulation_and_its_line_replays_it(capsys):
    assert simulate("ClassCounter", "--seeds", "5..100") == 1
    told, line, summary, *_ = capsys.readouterr().out.splitlines()
    assert told.startswith("seed 5 fails: add(name=")
    assert summary.startswith("1 seed, 1 failed")
    assert commands.run(shlex.split(line)[1:]) == 1
    assert capsys.readouterr().out.splitlines()[0] == told


def test_commands_are_counted_and_an_exception_has_its_place(capsys):
    assert simulate("Queue", "--replay", "1", "--json") == 0
    found = json.loads(capsys.readouterr().out)["machine"]
    add, take, done = (found["commands"][name] for name in ("add", "take", "done"))
    assert found["accepted"] == add["accepted"] + take["accepted"] + done["accepted"]
    assert (found["refused"], found["raised"]) == (take["refused"], done["raised"])
    assert min(add["accepted"], take["refused"], done["accepted"], done["raised"]) > 0
    line = simulated_classes.Queue.done.__code__.co_firstlineno + 2
    (example,) = found["exceptions"]
    assert re.fullmatch(rf"done\(id=-?\d+\) raises KeyError: -?\d+ \(simulated_classes\.py, line {line}\)", example)


@pytest.mark.parametrize(("name", "cure"), [("Locked", "simulated_calls"), ("UnguessedTickets", "simulated_commands")])
def test_no_accepted_command_is_a_failure(name, cure, capsys):
    assert simulate(name, "--replay", "1") == 1
    out = capsys.readouterr().out
    assert f"{name}: 0 commands accepted" in out
    assert re.search(f"no command was accepted.* {cure}", out)


def test_class_supplies_calls_beside_the_drawn_ones(capsys):
    assert simulate("Opened", "--replay", "1") == 0
    assert re.search(r"\n  open  [1-9]\d* accepted, [1-9]\d* refused, 0 raised\n", capsys.readouterr().out)


@pytest.mark.parametrize("word", ["queue_of_mine:Queue", rare("queue_of_mine.py:Queue")])
def test_workers_and_twins_find_the_class_in_the_current_directory(word, tmp_path):
    shutil.copy(simulated_classes.__file__, tmp_path / "queue_of_mine.py")
    words = [sys.executable, "-P", "-m", "zraft", "simulate", "--machine", word, *SMALL, "--jobs=2", "--seeds=0..2"]
    printed = subprocess.check_output(words, cwd=tmp_path, text=True, timeout=120)
    assert "2 seeds, 0 failed" in printed
    assert re.search(r"warning: done.*\(queue_of_mine\.py, line", printed)
