"""The screens that answer "what happened?", from fixed log entries and events."""

import json
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.cli.transcript import answer
from tests.replica import job_situations as situations
from tests.screens.fixed_events import BEGIN_MS, NOW_MS, elected, event, hook, table
from tests.support.manual import ROOT
from tests.wire.whole_events import whole
from zraft.cli import elections, hooks, leaders, log, simulate
from zraft.cli.common.event_text import event_as_text
from zraft.cli.common.hook_words import end_text
from zraft.cli.common.status_text import block
from zraft.cli.monitor.layout import Look, frame
from zraft.client.history import HookRun, hook_runs
from zraft.client.observe.elections import Candidacy, ElectionRecord
from zraft.client.observe.leader_periods import leader_periods
from zraft.machines.history.commands import Leadership
from zraft.monitor.logs import Box
from zraft.monitor.model import MonitorModel
from zraft.monitor.timeline import happenings
from zraft.simulation.campaign import Summary
from zraft.wire.requests import EntryView
from zraft.wire.script_exit import ExitReason

VOTERS = ("n1", "n2", "n3")
CODE = re.compile(r"\b[a-z]+_[a-z_]+\b|\bNone\b|=\[")
"""What belongs in JSON and not on a screen."""
ENTRIES = [
    EntryView(index, 4, kind, text, index < 30, index * 1_500)
    for index, (kind, text) in enumerate(
        [
            ("noop", "n2 leads term 4"),
            ("membership", "voters n1, n2, n3"),
            ("office", "n2 may run the job in term 4"),
            ("office", "stop requested by command"),
            ("office", "stop confirmed; no node runs the job"),
            ("office", "start requested by command"),
            ("office", "hooks paused"),
            ("office", "hooks resumed"),
            ("office", "n1 drained"),
            ("command", "kv put note=job stopped"),
        ],
        start=21,
    )
]


# -- the log -----------------------------------------------------------------------------------------------------------


def test_status_with_the_log(transcript):
    status = replace(situations.running()["n1"], log=ENTRIES[::-1])
    screen = "\n".join(block(status))
    entries = screen[screen.index("  log, newest first") :]
    transcript("status_log", "The job was stopped and started", "zraft status n1 --log 10", f"...\n{entries}")


def test_log_show(transcript, capsys):
    log._print_text(ENTRIES, log.Log("n2", 21, 30, True))
    transcript("log_show", "The job was stopped and started", "zraft log show n2", capsys.readouterr().out)


def test_json_of_the_log_keeps_its_spelling(capsys):
    log._print_json(ENTRIES, True)
    printed = json.loads(capsys.readouterr().out)
    assert [(each["kind"], each["text"]) for each in printed] == [(each.kind, each.text) for each in ENTRIES]


def test_monitor_shows_the_chosen_entry_as_one_of_the_job():
    assert Box(ENTRIES[2]).line == "23@4 (committed)  job  n2 may run the job in term 4"


def test_event_of_an_entry_is_translated():
    applied = whole("entry", {"kind": "office", "text": "hooks paused"})
    assert event_as_text(replace(event("n1", 1, "entry", 1), data=applied)).endswith(" 1@1 job hooks paused")


# -- leaders and elections ---------------------------------------------------------------------------------------------


def test_leaders(transcript, monkeypatch):
    monkeypatch.setattr(leaders, "time", SimpleNamespace(time_ns=lambda: NOW_MS * 1_000_000))
    recorded = [
        Leadership(node, term, BEGIN_MS + second * 1_000, 0, None, None, ended)
        for term, node, second, ended in (
            (1, "n3", 1, "transfer"),
            (2, "n1", 3, "notice"),
            (3, "n2", 10, "transfer"),
            (4, "n3", 20, "transfer"),
            (5, "n3", 25, "timeout"),
            (6, "n1", 30, None),
        )
    ]
    events = [
        event("n3", 2.9, "transfer", 1, done=True, target="n1", why="it has no leader script"),
        event("n1", 9.9, "process", 2, what="ended", reason="killed by command"),
        event("n2", 19.9, "transfer", 3, done=True, target="n3", why="leader script failed (exit code 1)"),
        event("n3", 24.9, "job", 4, what="stopped", ends_term=True),
        event("n1", 45, "role", 6, prev_role="leader", reason="quorum_lost", slow="was starved of CPU for 2 s"),
    ]
    periods = leader_periods(recorded, events)
    lines = [
        line for row in map(leaders._Row, periods, [*periods[1:], None], strict=False) for line in leaders._lines(row)
    ]
    situation = "A new job, a kill, a crash of the job, a stop, a lost host, and a quorum loss that lasts"
    transcript("leaders", situation, "zraft leaders", table(leaders._COLUMNS, lines))


def test_elections(transcript):
    candidacies = [
        (1, Candidacy("n1", "won", ("n1", "n2"), (), VOTERS, "timeout", 39)),
        (2, Candidacy("n2", "another_leads", ("n2",), ("n3",), VOTERS, "notice", 12)),
        (2, Candidacy("n3", "won", ("n1", "n3"), ("n2",), VOTERS, "notice", 9)),
        (3, Candidacy("n1", "higher_term", ("n1",), (), VOTERS, "transfer", 400)),
        (4, Candidacy("n2", "timeout", ("n2",), (), VOTERS, "timeout", 900)),
        (5, Candidacy("n2", "refused", ("n2",), ("n1", "n3"), VOTERS, "timeout", 5)),
    ]
    lines = [elections._line(term, replace(each, wall_ms=BEGIN_MS + term * 5_000)) for term, each in candidacies]
    screen = table(elections._COLUMNS, lines)
    transcript("elections", "Two elections are won, and four are lost", "zraft elections", screen)


def test_json_of_an_election_keeps_its_codes():
    keys = elections._as_keys(ElectionRecord(2, None, (Candidacy("n2", "another_leads", cause="notice"),)))
    assert (keys["candidates"][0]["outcome"], keys["candidates"][0]["cause"]) == ("another_leads", "notice")


def test_monitor_does_not_nest_brackets():
    lost = event("n1", 5, "role", 1, prev_role="leader", reason="quorum_lost", slow="was starved of CPU")
    lines = happenings([elected("n1", 1, 1, "timeout"), lost, elected("n2", 5.5, 2, "timeout")])
    assert lines[-1].text == "elected leader in term 2; n1 lost quorum (n1 was starved of CPU)"


# -- hooks -------------------------------------------------------------------------------------------------------------


def run(node, second, name, seq, state="ended", **end):
    """Return the events of a run that takes a tenth of a second."""
    end = {"reason": "exit", "exit_code": 0} | end
    return [hook(node, second, 1, "started", name, seq=seq), hook(node, second + 0.1, 1, state, name, seq=seq, **end)]


EVENTFUL = [
    *run("n1", 1, "follower", 1),
    *run("n2", 1.5, "follower", 1, exit_code=1, output="no pid file"),
    *run("n1", 2, "leader", 2, "killed", reason="deadline", exit_code=None, signal=15),
    hook("n1", 3, 1, "skipped", "follower", seq=4, reason="done"),
    *run("n1", 3.5, "follower", 3),
    *run("n2", 4, "follower", 2, "killed", reason="timeout", exit_code=None, signal=9),
    *run("n2", 5, "leader_changed", 3),
    *run("n2", 6, "follower", 4),
    hook("n2", 7, 1, "failed", seq=5, reason="no such file: /srv/start.sh"),
    *run("n2", 8, "leader", 6, exit_code=7, output="no database"),
    *run("n2", 9, "stop", 7),
]


def test_hooks_history(transcript):
    screen = table(hooks._COLUMNS, hooks._lines(hook_runs(EVENTFUL)))
    transcript("hooks_history_faults", "n1 is partitioned, and the hooks of n2 fail", "zraft hooks history", screen)


def test_ordinary_runs_of_hooks_have_different_reasons():
    """A column with the same value in every row says nothing, like the reason in Patroni's history."""
    events = [*run("n1", 1, "follower", 1), *run("n1", 2, "leader", 2), *run("n1", 3, "follower", 3)]
    reasons = [line.cells[-1] for line in hooks._lines(hook_runs(events))]
    assert reasons == ["node startup", "to start the job", "to clean up"]


@pytest.mark.parametrize("reason", [each for each in ExitReason if each is not ExitReason.EXIT])
def test_each_reason_for_an_end_has_words(reason):
    assert " " in end_text(HookRun("n1", 1, "follower", 1, reason=reason))


def test_unknown_reason_for_an_end_is_shown_as_it_is():
    assert end_text(HookRun("n1", 1, "follower", 1, reason="some_new_reason")) == "some_new_reason"


@pytest.mark.parametrize(
    ("logged", "shown"),
    [
        ("hook leader #2 started: bundled script", "sample leader hook started"),
        ("hook leader #2 ended: exit code 0, duration ms 68", "leader hook exited with 0"),
        ("hook leader #2 | hook stop #1 started: bundled script", "leader hook | hook stop #1 started: bundled script"),
        (
            "the cluster has feature level 9 now, the newest set of features that all its nodes support",
            "the cluster has enabled the features that all its nodes support",
        ),
        ("following leader n1", "following leader n1"),
    ],
)
def test_first_screen_of_the_monitor_simplifies_log_lines(logged, shown):
    model = MonitorModel(["n1"])
    model.add(event("n1", 1, "log", 1, message=logged), 0)
    assert f"  12:00:01.000  n1  INFO {shown}" in frame(model.scene(0, NOW_MS), Look(), 120, 40)


# -- events ------------------------------------------------------------------------------------------------------------

FAILOVER = [
    ("leader", event("n1", 1, "fault", 1, lost_to=["n2", "n3"], deaf_to=["n2", "n3"])),
    ("follower", event("n2", 1, "fault", 1, lost_to=["n1"])),
    ("follower", event("n3", 1, "fault", 1, deaf_to=["n1"])),
    ("pre_candidate", event("n2", 2, "role", 1, role="pre_candidate", reason="election", prev_role="follower")),
    ("follower", event("n3", 2.1, "vote", 2, what="granted", candidate="n2")),
    ("candidate", event("n2", 2.1, "candidacy", 2, votes_for=["n2", "n3"], expected=VOTERS, duration_ms=12)),
    ("follower", event("n3", 2.1, "role", 2, leader="n2", reason="higher_term", prev_role="follower")),
    ("follower", event("n1", 2.5, "role", 1, reason="quorum_lost", prev_role="leader")),
    ("follower", hook("n1", 3, 1, "killed", seq=2, reason="deadline", signal=15, duration_ms=18370, output="working")),
    ("follower", hook("n1", 3, 1, "skipped", "follower", seq=4, reason="done")),
    ("follower", hook("n1", 3.1, 1, "started", "follower", seq=3)),
    ("follower", hook("n1", 3.2, 1, "ended", "follower", seq=3, reason="exit", exit_code=0, duration_ms=68)),
    ("follower", event("n1", 9, "fault", 1)),
    ("leader", hook("n2", 20, 2, "killed", reason="finish", exit_code=0, duration_ms=9000, planned_stop="drain")),
    ("leader", event("n2", 20, "transfer", 2, target="n3", why="leader script failed (exit code 1)")),
    ("leader", event("n3", 21, "membership", 3, voters=VOTERS, learners=["n4"], registered=VOTERS)),
]


def test_events(transcript):
    screen = "\n".join(event_as_text(replace(each, role=role), 2, dated=True) for role, each in FAILOVER)
    transcript("events", "The leader n1 is isolated, and the network heals", "zraft events", screen)
    assert CODE.findall(screen) == []


def test_event_without_a_leader_names_none():
    """A placeholder reads like the name of a node; etcd once logged that the leader had changed from 0."""
    assert event_as_text(event("n1", 1, "role", 1)).endswith(" follower in term 1")


def test_end_of_a_fault_is_said_in_words():
    """Users of Kubernetes miss an event that says that a problem is over."""
    assert event_as_text(event("n1", 9, "fault", 1)).endswith(" all links restored")


def test_event_of_a_later_version_is_not_hidden():
    assert event_as_text(event("n1", 1, "novel", 1, depth=3)).endswith(" term=1 depth=3")


# -- the simulator -----------------------------------------------------------------------------------------------------


def test_summary_of_simulate(transcript, capsys):
    summary = Summary()
    summary.seeds = 1
    summary.events = 21_000
    summary.operations = 1_400
    summary.judged = 1_100
    summary.undecided = 1
    summary.virtual_ms = 720_000
    summary.hits.update(loss=20, long_stop_cut_replaced=1)
    summary.checked.update(I1=22, I2=479, C5=1)
    simulate._print(summary, 2.5, None)
    transcript("simulate", "One seed passes", "zraft simulate --seeds 0..1", capsys.readouterr().out)


# -- which command to use ----------------------------------------------------------------------------------------------


def test_each_command_in_the_table_says_when_to_use_it():
    page = (ROOT / "zraft/docs/operate/watching.md").read_text()
    section = page.partition("## What happened?")[2].partition("\n## ")[0]
    names = re.findall(r"\| `zraft ([a-z ]+?)(?: NODE)?` \|", section)
    assert {"job history", "hooks history", "leaders", "elections", "events", "log show"} <= {*names}
    assert [name for name in names if "Use it " not in answer(f"{name} --help")] == []
