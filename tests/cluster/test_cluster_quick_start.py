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
from zraft.cli import commands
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
def test_hooks_move_soon_after_the_leader_is_killed(clusters: Cluster):
    example.write_hooks(clusters.place)
    clusters.run("cluster", "up", "--nodes", "3", "--detach")
    done = clusters.run("job", "set", "--wait", *example.hook_flags())
    assert len((done.stdout + done.stderr).splitlines()) == 4
    assert "no output from the job or its hooks yet" in clusters.run("job", "logs").stderr
    (old,) = leaders(clusters.place)
    clusters.run("cluster", "kill", "leader")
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


def test_readme_is_short_and_hides_no_output():
    text = example.README.read_text()
    quick_start = text.partition("## Quick start")[2].partition("\n## ")[0]
    assert len(text.encode()) <= 8_500
    assert not re.search(r"\.\.\.|--grace|--follower-timeout|```yaml", quick_start)


def test_example_of_the_help_is_that_of_the_readme(capsys):
    assert commands.run(["--help"]) == 0
    lines = re.findall(r"^ +(zraft .*?)(?:  .*)?$", capsys.readouterr().out, re.MULTILINE)[:3]
    readme = example.README.read_text().replace(" --http", "").replace(" --wait", "")
    assert [line.split()[1] for line in lines] == ["cluster", "monitor", "job"]
    assert all(line in readme for line in lines)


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
