"""After the leader is killed or frozen, every display shows that its stop came before the next start."""

import json
import os
import re
import select

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster

pytestmark = pytest.mark.processes

START = "echo START $ZRAFT_TERM"
STOP = "if [ -e $ZRAFT_NODE.led ]; then rm $ZRAFT_NODE.led; until [ -e may-stop ]; do sleep 0.05; done; echo STOP; fi"


@pytest.mark.parametrize(("fault", "is_slow"), [("kill", False), ("kill", True), ("pause", False)])
def test_lost_leader_stops_before_the_next_one_starts(fault, is_slow):
    ours, theirs = os.openpty()
    screen = bytearray()

    def find(pattern):
        while select.select([ours], [], [], 0)[0]:
            screen.extend(os.read(ours, 1 << 16))
        return re.search(pattern, screen.decode(errors="replace"))

    def shown(pattern):
        return eventually(f"the terminal shows {pattern}", lambda: find(pattern))

    with temporary_cluster("zw") as cluster, open(ours, "rb"), open(theirs, "wb"):
        cluster.environment |= {"NO_COLOR": "1"}
        hooks = ("--leader-mode", "oneshot", "--leader-script", START, "--follower-script", STOP)
        cluster.up_in_foreground("--nodes", "3", *hooks, output=theirs)
        shown("cluster ready")
        shown(r"\| START")
        old = cluster.leader()
        shown(rf"{old} +\| START")
        screen.clear()
        if not is_slow:
            (cluster.place / "may-stop").touch()
        (cluster.place / f"{old}.led").touch()
        cluster.control(fault, old)
        if fault == "kill":
            shown(f"{old} is back")
        else:
            shown(r"\| START")
            cluster.control("resume", old)
        (cluster.place / "may-stop").touch()
        stop = shown(rf"(\S+) {old} +\| STOP(.*)\r\n")
        assert stop[2] == (f"  (while {old} was down)" if fault == "kill" else "")
        start = shown(r"(\S+) (n\d) +\| START (\d+)\s")
        shown(f"{start[2]} was elected leader in term {start[3]}")
        assert stop[1] <= start[1]

        def logged():
            return re.findall(r"\| (START|STOP)", cluster.control("logs", "--scripts"))[-3:]

        eventually("the logs have the order of time", lambda: logged() == ["START", "STOP", "START"])
        runs = json.loads(cluster.run("hooks", "history", "--json").stdout)
        order = [(run["node"], run["event"], run["term"]) for run in runs]
        led_in = max(term for node, event, term in order if (node, event) == (old, "leader") and term < int(start[3]))
        assert order.index((old, "follower", led_in)) < order.index((start[2], "leader", int(start[3])))
