"""The README's quick start and the example of ``cluster up --help`` work to their end, and say little."""

import inspect
import re
import shlex
from pathlib import Path

import pytest

from tests.replica import job_situations
from tests.support import example
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from zraft.cli.cluster import up
from zraft.cli.common.nearby import note_unread_checkout
from zraft.config.places import CHECKOUT
from zraft.job.state.job_state import Cause, job_among
from zraft.monitor import node_row
from zraft.wire.voter_count import voter_count

FAILOVER = r"a failover takes about (\d+) s"


def leaders(place: Path) -> list[str]:
    return [file.stem for file in place.glob("*.leads")]


@pytest.mark.processes
def test_hooks_are_back_soon_after_the_leader_is_isolated(clusters: Cluster):
    example.write_hooks(clusters.place)
    started = clusters.run("cluster", "up", "--nodes", "3", "--detach", "--wait", *example.hook_flags())
    assert int(re.search(FAILOVER, started.stderr)[1]) < 15
    (old,) = leaders(clusters.place)
    clusters.run("cluster", "isolate", old)
    eventually("the file has moved", lambda: leaders(clusters.place) not in ([], [old]))
    clusters.run("cluster", "down")


@pytest.mark.processes
def test_hooks_of_the_help_run_where_the_command_was_typed(clusters: Cluster):
    example.write_hooks(clusters.place)
    flags = shlex.split(re.search(r"zraft cluster up (.*stop\.sh)", inspect.getdoc(up).replace("\\\n", ""))[1])
    clusters.run("cluster", "up", "--nodes", "1", "--detach", "--wait", *flags)
    assert leaders(clusters.place) == ["n1"]
    clusters.run("cluster", "down")


@pytest.mark.processes
def test_later_start_notes_the_failover_time_only_if_it_sets_a_hook(clusters: Cluster):
    pair = ("--leader-mode", "oneshot", "--leader-script", "true", "--follower-script", "true")
    for flags, is_noted in ((pair, True), ((), False), (pair, True)):
        notes = clusters.run("cluster", "up", "--nodes", "2", "--detach", *flags).stderr
        assert bool(re.search(FAILOVER, notes)) is is_noted
        assert ("$ZRAFT_NODE" in notes) is is_noted
        clusters.run("cluster", "down")


def test_leader_that_waits_for_the_lease_is_not_marked_as_broken():
    statuses = job_situations.cut()
    count = voter_count(statuses)
    job = job_among(count)
    assert job.cause is Cause.SLOW_HANDOVER
    leader = job.facts.leader
    row = node_row.node_row(
        leader.node, node_row.Seen(0, 0, leader, False), node_row.Cluster(statuses, {}, [], [], count)
    )
    assert row.mark == "*"
    assert "waiting for the job to stop on n1" in row.about


def test_edit_of_the_example_does_not_reach_the_tests(tmp_path, monkeypatch):
    shipped = example.shipped_text()
    monkeypatch.setattr(example, "EXAMPLE", tmp_path / "cluster.yaml")
    example.EXAMPLE.write_text(example.with_hooks(shipped, example.hooks_section()))
    assert example.EXAMPLE.read_text() != shipped
    assert example.shipped_text() == shipped


def test_unread_example_is_noted_only_after_an_edit(tmp_path, monkeypatch, capsys):
    """If you have changed the settings of the shipped file, update the checksum in `zraft.cli.common.nearby`."""
    monkeypatch.chdir(tmp_path)
    CHECKOUT.parent.mkdir()
    own = Path("own.yaml")
    own.touch()
    CHECKOUT.write_text(example.shipped_text())
    note_unread_checkout(own)
    assert capsys.readouterr().err == ""
    CHECKOUT.write_text(example.with_hooks(example.shipped_text(), example.hooks_section()))
    note_unread_checkout(own)
    assert "reads own.yaml, not config/cluster.yaml" in capsys.readouterr().err
