"""Plays random drills on a real cluster, and asks ``zraft leaders`` afterwards why each leader lost its leadership.

    scripts/faults/leader-faults                 50 drills
    scripts/faults/leader-faults --count 10      fewer
    scripts/faults/leader-faults --seed 7        the same ones again

The drills are the reference: each ends the present leadership in a known way. Exit code 1 if an answer was wrong.
"""

import argparse
import json
import random
import sys
import time
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, Led, temporary_cluster

PATIENCE_S = 60.0
DRILLS = {
    "kill": "killed by command",
    "stop": "stopped by command",
    "restart": "restarted by command",
    "pause": "paused by command",
    "isolate": "partitioned from ",
    "transfer": "transferred by command",
}
"""What ends a leadership, and how the answer must begin."""


class Asked(NamedTuple):
    """A drill, and the leadership that it ended."""

    drill: str
    node: str
    term: int
    began: datetime


def serving_leader(cluster: Cluster, after: int = 0) -> Led:
    """Wait for a leader of a term after `after` that a majority follows; return it."""

    def newest() -> Led | None:
        status = json.loads(cluster.run("status", "--json").stdout)
        leads = [
            Led(row["node"], row["term"]) for row in status["nodes"] if row["role"] == "leader" and row["term"] > after
        ]
        return max(leads, key=lambda led: led.term) if status["verdict"]["serves"] and leads else None

    return eventually(f"a leader after term {after}", newest, PATIENCE_S)


def play(cluster: Cluster, drill: str, dice: random.Random) -> Asked:
    """End the present leadership; return when another node leads, and all nodes are as before."""
    node, term = serving_leader(cluster)
    heir = dice.choice([f"n{number}" for number in range(1, 6) if f"n{number}" != node])
    began = datetime.now(UTC)
    undo = {"stop": "start", "pause": "resume", "isolate": "heal"}.get(drill)
    cluster.run(*(("leader", "--transfer", heir) if drill == "transfer" else ("cluster", drill, node)))
    serving_leader(cluster, term)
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
        # An isolated leader ends with its last heartbeat, which is shortly before the drill.
        if answer.get("to") and datetime.fromisoformat(answer["to"]) < each.began - timedelta(seconds=0.3):
            continue
        count += 1
        if answer.get("node") != each.node or not str(answer.get("why")).startswith(DRILLS[each.drill]):
            wrong.append(f"term {each.term}: {each.drill} of {each.node}; zraft leaders says {answer.get('why')!r}")
    return count, wrong


def main(arguments: list[str]) -> int:
    """Run as a command; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="scripts/faults/leader-faults", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=50)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args(arguments)
    dice = random.Random(options.seed)
    with temporary_cluster("zd") as cluster:
        cluster.up()
        try:
            asked = [play(cluster, dice.choice(list(DRILLS)), dice) for _ in range(options.count)]
            count, wrong = check(asked, json.loads(cluster.run("leaders", "--json").stdout))
        finally:
            cluster.run("cluster", "down")
    for line in wrong:
        print(line)
    print(f"{len(asked)} drills, {count} answers, {len(wrong)} wrong (seed {options.seed})")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
