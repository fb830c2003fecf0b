"""What ``job set`` refuses before it saves, and the line with which it ends."""

import os
import termios
from contextlib import redirect_stdout
from itertools import product

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from tests.replica.virtual_cluster import VirtualCluster
from zraft.admin.job.start import StartWait
from zraft.cli.common.streams import print_wrapped
from zraft.cli.job.editor import state_line
from zraft.client.observe.ready_wait import awaited_run
from zraft.cluster.job.restart_check import why_needed, why_stuck
from zraft.job.state.job_state import job_state
from zraft.wire.voter_count import voter_count


@pytest.mark.parametrize("count", [1, 2, 3, 4, 5])
def test_restart_is_refused_only_if_it_costs_a_serving_majority(count):
    """Each node is up or down, here or elsewhere. The model counts heads."""
    cluster = VirtualCluster(count).start()
    leader = cluster.settled().id
    statuses = {each.id: each.replica.status() for each in cluster.running}
    for chosen in product(("running", "stopped", "up", "down"), repeat=count):
        places = dict(zip(statuses, chosen, strict=True))
        up = [name for name in places if places[name] in ("running", "up")]
        here = {name: each for name, each in places.items() if each in ("running", "stopped")}
        serves = leader in up and len(up) > count / 2
        costs = "running" in chosen and len(up) + chosen.count("stopped") - 1 <= count / 2
        nodes = voter_count({name: statuses[name] if name in up else None for name in statuses})
        assert bool(why_needed(nodes, here)) == (count >= 3 and serves and costs), places


def test_drill_counts_only_if_it_touches_this_host():
    statuses = situations.running()
    nodes = voter_count(statuses | {"n2": replace(statuses["n2"], cut_off_from=["n3"])})
    assert why_stuck(nodes, {"n1": "running"}, "") == ""
    assert why_stuck(nodes, {"n3": "running"}, " --dir d").endswith("zraft cluster heal --dir d")
    assert why_stuck(nodes, {"n1": "paused"}, "").endswith("zraft cluster resume n1")


@pytest.mark.parametrize(
    ("situation", "said"),
    [(situations.running, "running on n1"), (situations.crashed, "failed on n1"), (situations.stopped, "stopped")],
)
def test_last_line_names_job_status_unless_the_job_runs(situation, said):
    statuses = situation()
    line = state_line(job_state(statuses), awaited_run(statuses, 60_000), "")
    assert said in line and line.endswith("zraft job status") == (line != "running on n1")


def test_run_that_began_during_the_restarts_is_watched():
    assert StartWait(10, 60, None, print, since=0).take(situations.running(), 10) is None


def test_terminal_gets_lines_that_are_wrapped_at_words():
    reader, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, 40))
    with open(reader, "rb", buffering=0) as screen, open(terminal, "w") as stream, redirect_stdout(stream):
        print_wrapped("to keep these variables, use --script-env-file FILE")
        assert screen.readline() == b"to keep these variables, use\r\n"
        assert screen.readline() == b"  --script-env-file FILE\r\n"
