"""The screens of ``zraft job`` and ``zraft hooks``, from fixed statuses and events."""

import os
import shlex
import sys
from contextlib import redirect_stderr
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.job.history_events import runs_of
from tests.replica import job_situations as situations
from tests.replica.finishing_situations import SITUATIONS
from tests.replica.virtual_service import Service
from tests.screens.fixed_events import BEGIN_MS, NOW_MS, elected, event, hook, table
from tests.support.executables import write_script
from tests.support.sandbox import sandbox
from zraft import config
from zraft.cli import commands, hooks
from zraft.cli.common import streams
from zraft.cli.hooks_text import check_lines
from zraft.cli.job import editor, history, status
from zraft.client.history import hook_runs
from zraft.client.observe.ready_wait import awaited_run
from zraft.cluster.launch import UpOptions, prepare
from zraft.config.effective import report_of
from zraft.hooks.programs import hook_settings
from zraft.job.state.job_state import job_state
from zraft.wire.readiness import Crashes
from zraft.wire.script_lease import RunState

NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"
JOB = "hooks: {leader: {run: [/bin/sh, -c, exec python3 job.py], mode: service, cwd: /srv/app}}"
PAIR = """hooks:
  leader: {run: [/bin/sh, -c, touch $ZRAFT_NODE.leads], mode: oneshot, cwd: /srv/app}
  follower: {run: [/bin/sh, -c, rm -f $ZRAFT_NODE.leads], cwd: /srv/app}
"""
CHECKED_JOB = """hooks:
  leader: {run: [/bin/sh, -c, exec ./server], mode: service, cwd: /srv/app, inherit_env: true, stop_signal: QUIT}
  check: {run: [/bin/sh, -c, 'curl -f localhost:8080'], only_leader: true, start_period_ms: 30000}
"""


def record(node, term, start, end, **data):
    """Return a run that was ready from its start, as n1 has written it down."""
    started_ms, until_ms = (BEGIN_MS + round(second * 1_000) for second in (start, end))
    times = {"started_ms": started_ms, "ready_ms": started_ms, "until_ms": until_ms, "is_over": "ending" in data}
    written = event("n1", end, "run", term, seq=term, skew_ms=0, **times | data)
    return replace(written, data=written.data | {"node": node})


NIGHT = [
    record("n2", 1, 0, 6.6, release="r1"),
    record("n3", 2, 9.8, 13, release="r1", ending="check_failed", detail="exit code 7"),
    record("n1", 3, 13.1, 15, release="r1", ending="restart", restarts=7),
    *(
        record(
            f"n{term % 3 + 1}",
            term,
            11 + term,
            11.3 + term,
            release="r2",
            ending="crash",
            detail="exit code 1",
            ready_ms=None,
        )
        for term in range(5, 17)
    ),
    record("n3", 17, 30, 60, release="r1"),
]
STARTED = [elected("n1", 39, 1, "timeout"), hook("n1", 39.1, 1, "started")]
PRINTED = hook("n1", 58, 1, "output", line="working")
CRASHES = [
    each
    for term, node in enumerate(("n2", "n1", "n2"), start=1)
    for each in (
        record(node, term, 10 * term + 0.1, 10 * term + 3, ending="crash", detail="exit code 1"),
        hook(node, 10 * term + 0.1, term, "started", seq=term),
        hook(node, 10 * term + 3, term, "ended", seq=term, reason="exit", exit_code=1, output="no database"),
    )
] + [record("n1", 4, 57.7, 60)]
REPLACED_BY_PAIR = [
    record("n4", 1, 1.1, 41, ending="shutdown"),
    record("n1", 2, 41.9, 60, has_succeeded=True),
    elected("n4", 1, 1, "timeout"),
    hook("n4", 1.1, 1, "started"),
    event("n4", 40.9, "transfer", 1, done=True, target="n1", why="stopping"),
    hook("n4", 41, 1, "killed", reason="replaced", signal=15, output="working"),
    hook("n4", 41.1, 1, "started", "follower", seq=2),
    hook("n4", 41.2, 1, "ended", "follower", seq=2, reason="exit", exit_code=0),
    elected("n1", 41, 2, "transfer"),
    hook("n1", 41.9, 2, "started"),
    hook("n1", 42, 2, "ended", reason="exit", exit_code=0),
]
PLANNED_STOPS = [
    elected("n1", 1, 1, "timeout"),
    hook("n1", 1.1, 1, "started"),
    hook("n1", 10, 1, "killed", reason="finish", signal=9, planned_stop="restart", grace_expired=True),
    hook("n1", 10.1, 1, "started", seq=2),
    hook("n1", 20, 1, "killed", seq=2, reason="finish", exit_code=0, planned_stop="drain", called_off=True),
    hook("n1", 20.1, 1, "started", seq=3),
    event("n1", 22, "job", 1, what="stopped", reason="migration", ends_term=False),
    hook("n1", 30, 1, "killed", seq=3, reason="finish", exit_code=0, planned_stop="stop"),
    elected("n1", 30.1, 2, "transfer"),
    hook("n1", 40, 2, "started", seq=4),
    hook("n1", 50, 2, "killed", seq=4, reason="node_died", signal=9, cut_short=True),
]
LOST_HOST = [elected("n1", 1, 1, "timeout"), record("n1", 1, 1.1, 55), elected("n2", 56, 2, "timeout")]


@pytest.fixture(autouse=True)
def _fixed_time(monkeypatch):
    clock = SimpleNamespace(time=lambda: NOW_MS / 1_000, time_ns=lambda: NOW_MS * 1_000_000)
    monkeypatch.setattr(status, "time", clock)
    monkeypatch.setattr(status, "line_text", lambda line, width: f"12:00:58 {line.node} | {line.data['line']}")


def loaded(section):
    return config.load("/srv/app/cluster.yaml", text=NODES + section, env={})


def with_settings(statuses, section=JOB, pid=4711):
    settings = to_builtins(replace(report_of(loaded(section)), script_pid=pid))
    return {name: each and replace(each, host=f"web{name[1:]}", settings=settings) for name, each in statuses.items()}


def five(*down):
    service = Service(10, 1, 1, 1, 1)
    service.served_by("n1")
    for name in down:
        service[name].kill()
    service.run(20_000)
    return service.statuses()


def crash_loop():
    statuses = situations.running()
    condition = statuses["n1"].condition
    runs = replace(condition.runs, crashes=Crashes(count=3, longest_ms=3_000))
    return statuses | {"n1": replace(statuses["n1"], condition=replace(condition, runs=runs))}


def report(statuses, events=(), output=()):
    return status.Report(job_state(statuses), runs_of(events), output)


def status_screen(shown):
    return "\n".join([*status.as_lines(shown), *status.output_lines(shown)])


@pytest.mark.parametrize(
    ("name", "situation", "statuses", "events"),
    [
        ("healthy", "Five healthy nodes", five, STARTED),
        ("nodes_down", "n4 and n5 are down", lambda: five("n4", "n5"), STARTED),
        ("no_quorum", "n1, which had the job, is down, and so are n4 and n5", lambda: five("n1", "n4", "n5"), STARTED),
        ("partition", "n1, which had the job, is partitioned; n3 is a tie-breaker", situations.cut, LOST_HOST),
        ("crash_loop", "The job keeps crashing; n3 is a tie-breaker", crash_loop, CRASHES),
        ("stopped", "After zraft job stop --reason migration; n3 is a tie-breaker", situations.stopped, STARTED),
        *((name, situation, statuses, STARTED) for name, (situation, statuses) in SITUATIONS.items()),
    ],
)
def test_job_status(transcript, name, situation, statuses, events):
    output = [PRINTED] if name in ("healthy", "nodes_down") else []
    screen = status_screen(report(with_settings(statuses()), events, output))
    transcript(f"job_status_{name}", situation, "zraft job status", screen)


def test_job_status_of_a_pair_has_both_hooks_and_no_output_of_the_job_before(transcript):
    statuses = with_settings(five(), PAIR, pid=None)
    statuses["n1"] = replace(statuses["n1"], script=replace(statuses["n1"].script, state=RunState.DONE, ago_ms=18_000))
    shown = report(statuses, REPLACED_BY_PAIR, [replace(PRINTED, boot_id="")])
    transcript("job_status_pair", "Two hooks have replaced a job on n4", "zraft job status", status_screen(shown))
    keys = status.as_keys(shown)
    assert keys["last_move"]["reason"] == "node n4 was stopped" and keys["output"][0]["line"] == "working"


@pytest.mark.parametrize(
    ("name", "situation", "events"),
    [
        ("crash_loop", "The job keeps crashing", CRASHES),
        ("pair", "Two hooks have replaced a job on n4", REPLACED_BY_PAIR),
        ("planned_stops", "A job with a stop grace was stopped four times", PLANNED_STOPS),
        ("host_lost", "The host of n1 was lost", [*LOST_HOST, record("n2", 2, 59, 60)]),
        ("night", "A host is lost, a check fails, and a broken release is rolled back", NIGHT),
    ],
)
def test_job_history(transcript, name, situation, events):
    transcript(f"job_history_{name}", situation, "zraft job history", table(*history.table(runs_of(events))))


def test_hooks_history_of_planned_stops(transcript):
    screen = table(hooks._COLUMNS, hooks._lines(hook_runs(PLANNED_STOPS)))
    transcript(
        "hooks_history_planned_stops", "A job with a stop grace was stopped four times", "zraft hooks history", screen
    )


def test_hooks_history(transcript):
    lines = hooks._lines(hook_runs(REPLACED_BY_PAIR))
    screen = table(hooks._COLUMNS, lines)
    transcript("hooks_history", "Two hooks have replaced a job on n4", "zraft hooks history", screen)


@pytest.mark.parametrize(
    ("name", "situation", "section"),
    [
        ("pair", "Two hooks start and stop a service", PAIR),
        ("job", "A job with a health check", CHECKED_JOB),
        ("none", "No hooks", ""),
    ],
)
def test_hooks_check(transcript, name, situation, section):
    settings = loaded(section)
    lines = check_lines(settings, hook_settings(settings, "n1", {}))
    transcript(f"hooks_check_{name}", situation, "zraft hooks check", "\n".join(lines))


@pytest.fixture
def place():
    with sandbox("zj") as path:
        yield path


@pytest.fixture
def job_set(place, monkeypatch, capsys):
    """Return a function that runs a command on five supervised nodes, which take a job at once."""
    monkeypatch.chdir(place)
    for name in [name for name in os.environ if name.startswith("ZRAFT_")]:
        monkeypatch.delenv(name)
    prepare(UpOptions(nodes=5, directory=Path(".zraft")), {"PATH": os.environ["PATH"]}, lambda _: True).lock.release()
    names = [f"n{number}" for number in range(1, 6)]

    monkeypatch.setattr(streams, "wraps_messages", False)
    monkeypatch.setattr(editor, "listens", lambda endpoint: not endpoint.endswith("client"))
    monkeypatch.setattr(editor.Editor, "_next_command", lambda *_: None)
    monkeypatch.setattr(editor.Reload, "request", lambda *_: editor.Accepted(names))
    monkeypatch.setattr(editor.Reload, "wait", lambda *_: None)

    def run(command, statuses):
        monkeypatch.setattr(editor, "await_run", lambda *_: (awaited_run(statuses, 60_000), statuses))
        with redirect_stderr(sys.stdout):
            assert commands.run(shlex.split(command)[1:]) == 0
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize(
    ("name", "situation", "words", "statuses"),
    [
        ("healthy", "Five healthy nodes", "-- sh -c 'echo working; exec sleep 3600'", five),
        ("crash", "The new job exits at once", "-- sh -c 'exit 1'", situations.crashed),
        (
            "pair",
            "Two hooks start and stop a service",
            "--leader-mode oneshot --leader-script 'touch $ZRAFT_NODE.leads' --follower-script 'rm -f $ZRAFT_NODE.leads'",
            five,
        ),
    ],
)
def test_job_set(transcript, job_set, *, name, situation, words, statuses):
    command = f"zraft job set {words}"
    transcript(f"job_set_{name}", situation, command, job_set(command, statuses()))


def test_hook_files_get_no_note_but_the_one_on_sharing_a_machine(job_set, place):
    for name in ("start.sh", "stop.sh"):
        write_script(place / name, "true")
    assert job_set("zraft job set --leader-script start.sh --follower-script stop.sh", five()).splitlines() == [
        "Leader hook: ./start.sh; follower hook: ./stop.sh",
        "zraft: note: 5 nodes run on this machine, so give each its own service, named after $ZRAFT_NODE",
        "Applied on n1 n2 n3 n4 n5.",
        "running on n1",
    ]


def test_failed_hook_is_explained_before_the_last_line(job_set, place):
    write_script(place / "start.sh", "false")
    *_, arguments, variables, last = job_set(
        "zraft job set --leader-script start.sh", situations.crashed()
    ).splitlines()
    assert "four arguments" in arguments and "does not inherit" in variables and last.startswith("the job failed")


def test_time_of_a_failover_is_noted_only_on_several_hosts(job_set, monkeypatch):
    monkeypatch.setattr(config.Config, "spans_hosts", True)
    assert "about 83 s" in job_set("zraft job set --leader-script true --follower-script true", five())
