"""Plays random drills on a real cluster, and asks ``zraft leaders`` afterwards why each leader lost its office.

    scripts/drills                 50 drills
    scripts/drills --count 10      fewer
    scripts/drills --seed 7        the same ones again

The drills are the reference: each ends the present leadership in a known way. Exit code 1 if an answer was wrong.
"""

import argparse
import json
import random
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from tests.sandbox import clean_environment

PATIENCE_S = 60.0
DRILLS = {
    "kill": "killed by command",
    "stop": "stopped by command",
    "restart": "restarted by command",
    "pause": "paused by command",
    "isolate": "cut off from ",
    "transfer": "transferred by command",
}
"""What ends a leadership, and how the answer must begin."""


class Asked(NamedTuple):
    """A drill, and the leadership that it ended."""

    drill: str
    node: str
    term: int
    began: datetime


class Cluster:
    """A cluster of five nodes in a directory of its own."""

    def __init__(self, place: Path) -> None:
        self._place = place
        self._environment = clean_environment(place)

    def run(self, *words: str) -> str:
        """Run a command; return what it prints."""
        command = [sys.executable, "-m", "zraft", *words]
        done = subprocess.run(
            command,
            cwd=self._place,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        assert done.returncode == 0, f"{' '.join(words)}: {done.stderr}"
        return done.stdout

    def leader(self, after: int = 0) -> tuple[str, int]:
        """Wait for a leader of a term after `after` that a majority follows; return it and its term."""
        until = time.monotonic() + PATIENCE_S
        while time.monotonic() < until:
            status = json.loads(self.run("status", "--json"))
            leads = [node for node in status["nodes"] if node["role"] == "leader" and node["term"] > after]
            if status["verdict"]["serves"] and leads:
                newest = max(leads, key=lambda node: int(node["term"]))
                return newest["node"], newest["term"]
        raise AssertionError(f"no leader after term {after}")


def play(cluster: Cluster, drill: str, dice: random.Random) -> Asked:
    """End the present leadership; return when another node leads, and all nodes are as before."""
    node, term = cluster.leader()
    heir = dice.choice([f"n{number}" for number in range(1, 6) if f"n{number}" != node])
    began = datetime.now(UTC)
    undo = {"stop": "start", "pause": "resume", "isolate": "heal"}.get(drill)
    cluster.run(*(("leader", "--transfer", heir) if drill == "transfer" else ("cluster", drill, node)))
    cluster.leader(term)
    if undo is not None:
        cluster.run("cluster", undo, *([] if undo == "heal" else [node]))
    cluster.run("kv", "put", "drill", drill)
    return Asked(drill, node, term, began)


def check(asked: list[Asked], leaders: list[dict[str, Any]]) -> tuple[int, list[str]]:
    """Return how many answers there are, and a line for each wrong one.

    On a busy machine a leadership can end by itself right before its drill. That is no answer to the drill.
    """
    answers = {leader["term"]: leader for leader in leaders}
    wrong, count = [], 0
    for each in asked:
        answer = answers.get(each.term, {})
        if answer.get("to") and datetime.fromisoformat(answer["to"]) < each.began:
            continue
        count += 1
        if answer.get("node") != each.node or not str(answer.get("why")).startswith(DRILLS[each.drill]):
            wrong.append(f"term {each.term}: {each.drill} of {each.node}; zraft leaders says {answer.get('why')!r}")
    return count, wrong


def main(arguments: list[str]) -> int:
    """Run as a command; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="scripts/drills", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=50)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args(arguments)
    dice = random.Random(options.seed)
    with tempfile.TemporaryDirectory(prefix="zd", dir="/tmp") as place:
        cluster = Cluster(Path(place))
        cluster.run("cluster", "up", "--detach", "--nodes", "5")
        try:
            asked = [play(cluster, dice.choice(list(DRILLS)), dice) for _ in range(options.count)]
            count, wrong = check(asked, json.loads(cluster.run("leaders", "--json")))
        finally:
            cluster.run("cluster", "down")
    for line in wrong:
        print(line)
    print(f"{len(asked)} drills, {count} answers, {len(wrong)} wrong (seed {options.seed})")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
