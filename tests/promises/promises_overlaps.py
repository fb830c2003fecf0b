"""Counts how often two leader scripts run at once while their nodes are killed, stopped, isolated and suspended.

    scripts/faults/overlaps                           300 trials
    scripts/faults/overlaps --trials 20 --seed 7      with other modes of the scripts
    scripts/faults/overlaps --job                     as `--on-success restart -- CMD`, with a worker that recycles itself
    scripts/faults/overlaps --long-stops              as `--stop-grace 300 -- CMD`, with faults while the job is finishing
    scripts/faults/overlaps --signal-to main          with that flag for the job; it goes with any of the above
    scripts/faults/overlaps --dir DIR                 in this directory (with a short path), which is kept

All leader scripts take the same lock without waiting. Their children inherit it, so it is free when no process of the
script is left. A script that does not get the lock has found an overlap. Each trial gives the node whose script is
running one of the faults of `promises_harm`, until the leader script of another term runs, and then undoes it. After
each trial there must be no overlap, the fencing tokens must rise, and where `leader` had run, `follower` must have run
last. Exit code 1 if a check failed.
"""

import argparse
import itertools
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tests.promises.promises_harm import GRACE_MS, HARMS, Harm, Victim, node_killed
from tests.promises.promises_ledger import MODES, Ledger, Line
from tests.promises.promises_long_stops import LONG_STOP_HARMS, STOP_GRACE_S
from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster, Led
from tests.support.measuring import median
from tests.support.sandbox import Sandbox
from zraft.raft.types import NodeId

PATIENCE_S = 30.0
"""How long a step may take before it counts as stuck: ten times the expected time."""
RUN_S = 1.05
"""How long a run of the job lasts, so that most faults meet an automatic restart."""
FOLLOWER_TIMEOUT_S = 1
"""The next leader waits for a silent host this much longer, so the default would outlast `PATIENCE_S`."""
FAULTY_DISK = Path(__file__).parent / "faulty_disk"


class Setup(NamedTuple):
    """What the cluster runs, and which faults it gets."""

    flags: tuple[str, ...]
    """The path of the leader script follows these."""
    harms: dict[str, Harm] = HARMS
    modes: tuple[str, ...] = MODES


SCRIPT = Setup(("--leader-script",))
JOB = Setup(("--on-success", "restart", "--", "env", f"RUN_S={RUN_S}"))
STUBBORN_MODES = tuple(mode for mode in MODES if "ignores" in mode)
LONG_STOPS = Setup(("--stop-grace", str(STOP_GRACE_S), "--"), LONG_STOP_HARMS, STUBBORN_MODES)


class Trial(NamedTuple):
    """The result of one fault."""

    kind: str
    mode: str
    """How its script reacted to its end."""
    node: NodeId
    term: int
    next_node: NodeId
    next_term: int
    seconds: float
    """From the fault to the first line of the next leader script."""
    wrong: list[str]


class Chaos:
    """Trials on one cluster.

    Parameters
    ----------
    cluster
        Started here, and not stopped.
    ledger
        Reads the lines of its scripts.
    nodes
        Number of nodes.
    seed
        Chooses the mode of each script.
    setup
        What the cluster runs.
    """

    def __init__(self, cluster: Cluster, ledger: Ledger, nodes: int, seed: int, setup: Setup) -> None:
        self._setup = setup
        self._cluster = cluster
        self._ledger = ledger
        self._nodes = nodes
        self._random = random.Random(seed)
        self._told = 0
        """Number of lines that were checked."""

    def up(self) -> None:
        """Start the cluster with scripts, a short grace time, and disks that can stall."""
        place = self._cluster.sandbox
        place.environment |= {
            "FAULTY_DISK": str(place.path),
            "PYTHONPATH": f"{FAULTY_DISK}:{place.environment['PYTHONPATH']}",
            "ZRAFT_HOOKS_GRACE_MS": str(GRACE_MS),
            "ZRAFT_SUPERVISOR_BACKOFF_UPPER_MS": "400",
        }
        self._ledger.mode(self._setup.modes[0])
        flags = "--follower-timeout", str(FOLLOWER_TIMEOUT_S), *self._setup.flags
        if "--stop-grace" not in flags:  # Some jobs ignore SIGTERM.
            place.environment["ZRAFT_HOOKS_STOP_GRACE_MS"] = str(GRACE_MS)
        self._cluster.up("--follower-script", self._ledger.follower, *flags, self._ledger.leader, nodes=self._nodes)

    def trial(self, kind: str) -> Trial:
        """Give the leader a fault while its script is running; return the result."""
        led, held = self._steady()
        self._ledger.mode(self._random.choice(self._setup.modes))
        victim = Victim(self._cluster, led.node)
        with self._setup.harms[kind](victim):
            found = self._ledger.leads(led.term, PATIENCE_S)
        self._steady()
        wrong = [*self._overlaps(), *self._order_of_tokens(), *self._not_cleaned(led.node)]
        return Trial(kind, held.more, *led, found.node, found.term, found.at - victim.began, wrong)

    def replace_stubborn_job(self) -> None:
        """Let a job run that exits on SIGTERM, so that the cluster can stop before its stop grace is over."""
        led, _ = self._steady()
        self._ledger.mode(MODES[0])
        with node_killed(Victim(self._cluster, led.node)):
            self._ledger.leads(led.term, PATIENCE_S)
        self._steady()

    def _steady(self) -> tuple[Led, Line]:
        """Wait until all nodes follow one leader and its script has all its children; return both."""
        return eventually("the leader of all nodes has its script running", self._holder, PATIENCE_S)

    def _holder(self) -> tuple[Led, Line] | None:
        led = self._cluster.await_leader(self._nodes)
        holding = [line for line in self._ledger.lines if line.what == "holds" and line[2:4] == led]
        return (led, holding[-1]) if holding else None

    # -- checks --------------------------------------------------------------------------------------------------------

    def _overlaps(self) -> list[str]:
        lines = self._ledger.lines
        new, self._told = lines[self._told :], len(lines)
        overlaps = [line for line in new if line.what == "overlap"]
        return [f"OVERLAP: leader of term {line.term} on {line.node}, {line.more}" for line in overlaps]

    def _order_of_tokens(self) -> list[str]:
        tokens = self._ledger.tokens()
        firsts = [line.term for line in self._ledger.lines if line.what == "leader" and line.more != "restart"]
        return (
            []
            if tokens == sorted(tokens) and firsts == sorted(set(firsts))
            else [f"tokens that do not rise: {tokens[-8:]}"]
        )

    def _not_cleaned(self, node: NodeId) -> list[str]:
        """Check that `follower` has run last on a former leader, unless it leads again."""
        try:
            eventually("follower", lambda: self._clean(node), PATIENCE_S)
        except AssertionError:
            return [f"the last script on {node}, which led, was {self._ledger.last(node)!r}"]
        return []

    def _clean(self, node: NodeId) -> bool:
        return self._ledger.last(node) == "follower" or self._cluster.await_leader(self._nodes).node == node


def run(
    place: Sandbox, trials: int, seed: int, nodes: int, say: Callable[[str], None], *, setup: Setup = SCRIPT
) -> list[Trial]:
    """Run the trials on a new cluster, and print a line about each."""
    cluster = Cluster(place, place.path / "r")
    done: list[Trial] = []
    with Ledger(place) as ledger:
        chaos = Chaos(cluster, ledger, nodes, seed, setup)
        chaos.up()
        for number, kind in zip(range(trials), itertools.cycle(setup.harms)):
            found = chaos.trial(kind)
            done.append(found)
            after = f"{found.next_node}@{found.next_term} after {found.seconds:5.2f} s"
            what = f"{found.kind} of {found.node}@{found.term}, whose script {found.mode}"
            say(f"{number + 1:3} {after}: {what}{''.join(f'; {wrong}' for wrong in found.wrong)}")
        if setup is LONG_STOPS:
            chaos.replace_stubborn_job()
        cluster.control("down")
        place.gone(5)
        led = {trial.node for trial in done}
        eventually(
            "follower was the last everywhere", lambda: all(ledger.last(node) == "follower" for node in led), SOON_S
        )
    return done


def summary(trials: list[Trial]) -> list[str]:
    """Return a few lines with the results."""
    kinds = {kind: [trial.seconds for trial in trials if trial.kind == kind] for kind in HARMS | LONG_STOP_HARMS}
    lines = [_figures(kind, seconds) for kind, seconds in kinds.items() if seconds]
    overlaps = sum(wrong.startswith("OVERLAP") for trial in trials for wrong in trial.wrong)
    others = sum(len(trial.wrong) for trial in trials) - overlaps
    return [
        *lines,
        _figures("all", [trial.seconds for trial in trials]),
        f"{overlaps} overlaps, {others} other faults",
    ]


def _figures(kind: str, seconds: list[float]) -> str:
    middle, worst = median(seconds), max(seconds)
    return f"{kind:42} {len(seconds):4} trials; next script after {middle:.2f} s in the median, {worst:.2f} s at worst"


def main(arguments: list[str]) -> int:
    """Run as a command; return the exit code."""
    parser = argparse.ArgumentParser(prog="scripts/faults/overlaps", description=__doc__.splitlines()[0])
    parser.add_argument("--trials", type=int, default=300)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=len(NODES))
    setups = parser.add_mutually_exclusive_group()
    for flag, setup, text in (
        ("--job", JOB, "a worker that recycles itself"),
        ("--long-stops", LONG_STOPS, "a job with a stop grace, and faults while it is finishing"),
    ):
        setups.add_argument(flag, dest="setup", action="store_const", const=setup, default=SCRIPT, help=text)
    parser.add_argument("--signal-to", choices=("main", "group", "all"), help="which processes get the stop signal")
    parser.add_argument("--dir", type=Path, help="a new directory, which is kept")
    asked = parser.parse_args(arguments)
    if asked.trials < 1:
        parser.error("--trials: at least 1")
    if asked.signal_to is not None:
        asked.setup = asked.setup._replace(flags=("--signal-to", asked.signal_to, *asked.setup.flags))
    if asked.dir is not None:
        asked.dir.mkdir()
    path = asked.dir or Path(tempfile.mkdtemp(prefix="zo", dir="/tmp"))
    place = Sandbox.with_tmp(path.absolute())
    began = time.monotonic()
    sound = False
    try:
        done = run(
            place, asked.trials, asked.seed, asked.nodes, lambda line: print(line, flush=True), setup=asked.setup
        )
        print("\n".join(summary(done)), f"({time.monotonic() - began:.0f} s, seed {asked.seed})")
        sound = not any(trial.wrong for trial in done)
    except AssertionError as error:
        print(f"stuck: {error}")
    finally:
        place.clear()
        if sound and asked.dir is None:
            shutil.rmtree(path)
        else:
            print(f"logs, what the scripts told (ledger), and their tokens: {path}")
    return 0 if sound else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
