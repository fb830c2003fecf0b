"""What ``cluster logs --scripts`` adds to the lines of a job, and how long commands wait for its end."""

from datetime import date
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.client.observe.ready_wait import default_timeout_s
from zraft.cluster.job import location
from zraft.config import Config, Node
from zraft.supervisor.output import short_time
from zraft.wire.script_lease import ScriptRun

HERE = Config(nodes=(Node("a", "ipc:///p", "ipc:///c", "ipc:///e"),))


@pytest.mark.parametrize(
    ("today", "shown"), [(date(2027, 1, 2), "23:59:01"), (date(2027, 1, 3), "2027-01-02 23:59:01")]
)
def test_line_has_its_day_unless_that_is_today(today, shown):
    assert short_time(SimpleNamespace(time="2027-01-02T23:59:01.123Z"), today) == shown


@pytest.mark.parametrize(
    ("own", "situation", "said"),
    [
        ("n1", situations.running, []),
        ("n2", situations.running, ["n1 on the host db2 runs the job"]),
        ("n2", situations.crashed, ["n1 on the host db2 was the last to run the job"]),
        ("n2", situations.no_job, []),
    ],
)
def test_standby_names_the_node_that_runs_the_job_once(monkeypatch, own, situation, said):
    """As in hashicorp/nomad#277."""
    statuses = {name: each and replace(each, host="db2") for name, each in situation().items()}
    monkeypatch.setattr(location, "ask_all", lambda settings: (settings, statuses))
    monkeypatch.setattr(location, "ASK_EVERY_S", 0)
    notes = []
    place = location.JobPlace(Config(nodes=(replace(HERE.nodes[0], id=own),)), notes.append)
    place.look()
    place.look()
    assert [note.partition(";")[0] for note in notes] == said


def test_wait_for_a_job_adds_the_longest_grace_period():
    slow = SimpleNamespace(script=ScriptRun("runs", 1, 0, grace_ms=120_000))
    assert default_timeout_s(HERE, {"a": None, "b": slow}) == 180
    assert default_timeout_s(replace(HERE, hooks=replace(HERE.hooks, grace_ms=30_000)), {"a": None}) == 90
