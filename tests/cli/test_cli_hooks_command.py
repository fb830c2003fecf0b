"""``zraft hooks``, with and without fake nodes."""

import json
import os
import shlex
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.client.fake_cluster import SERVE, SWALLOW, FakeCluster
from tests.client.typed_commands import TypedCommands
from tests.support.awaiting import ANSWER_S
from tests.support.executables import write_script
from zraft.client.client import Client
from zraft.errors import InvalidRequest, OutcomeUnknown, Unavailable
from zraft.hooks.programs import VARIABLES
from zraft.system import family
from zraft.wire import requests
from zraft.wire.requests import HooksPause, Outcome, Reply

pytestmark = pytest.mark.medium


class Shell(TypedCommands):
    """Runs ``zraft hooks`` with a configuration that has hooks, and three fake nodes."""

    def __init__(self, cluster: FakeCluster) -> None:
        super().__init__(cluster, "hooks", options_at=1)
        self.script = write_script(Path(cluster.directory) / "lead.sh")
        self.document["hooks"] = {"leader": "lead.sh"}
        cluster.behaviour = self._answer
        self.answer: Reply | str = Reply(0, Outcome.DONE)
        self.asked: list[bool] = []

    def _answer(self, name: str, request: Any, batch: requests.Batch | None) -> str | Reply:
        if not isinstance(request, HooksPause):
            return SERVE
        self.asked.append(request.paused)
        return self.answer


@pytest.fixture
def shell(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Shell:
    for name in [name for name in os.environ if name.startswith("ZRAFT_")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(family, "can_find_descendants", lambda: True)  # tests/system has the warning for the others.
    return Shell(cluster)


# -- check -------------------------------------------------------------------------------------------------------------


def test_check_describes_programs_and_handover_time(shell: Shell) -> None:
    shell.document["hooks"] = {
        "leader": {"run": ["lead.sh", "two words"], "mode": "oneshot", "timeout_ms": 9_000, "on_failure": "retry"},
        "follower": {"run": "lead.sh", "timeout_ms": 3_000},
        "check": {"run": ["lead.sh", "-q"], "rise": 4},
    }
    assert shell.run("check").splitlines() == [
        "OK  The leader hook, the follower hook and the health check can run.",
        f"Leader hook:    {shell.script} 'two words'",
        "                oneshot, timeout 9 s, retried after a failure",
        f"Follower hook:  {shell.script}",
        "                timeout 3 s, retried after a failure, which blocks a failover",
        f"Health check:   {shell.script} -q",
        "                every 2 s, timeout 5 s",
        "                fails after 3 failures in a row, recovers after 4 successes",
        "If the leader's host is lost, the next leader waits 12.2 s:",
        "    3 s  follower hook timeout (--follower-timeout)",
        "    6 s  grace period, with margins (--grace)",
        "  3.2 s  detection and clock drift",
    ]


@pytest.mark.parametrize(
    ("mode", "words"),
    [
        ("any", "may exit or keep running, no timeout"),
        ("service", "must keep running, no timeout"),
    ],
)
def test_check_describes_each_mode(shell: Shell, mode: str, words: str) -> None:
    shell.document["hooks"] = {"leader": {"run": "lead.sh", "mode": mode}}
    assert f"  {words}," in shell.run("check").splitlines()[2]


def test_check_prints_json(shell: Shell) -> None:
    told = shell.json("check")
    assert told["mistakes"] == told["warnings"] == []
    assert told["programs"]["leader"]["run"] == [str(shell.script)]
    assert {"mode": "any", "on_failure": "step_down", "timeout_ms": None, "permissions": "0755"}.items() <= told[
        "programs"
    ]["leader"].items()
    assert told["handover"]["handover_ms"] == sum(part["ms"] for part in told["handover"]["parts"]) == 6_500
    assert told["handover"]["waits_ms"] == 7_945


def test_check_reports_mistakes_with_exit_code_2(shell: Shell) -> None:
    shell.document["hooks"] = {"leader": "lead.sh", "follower": "none.sh"}
    assert shell.run("check", code=2) == ""
    assert shell.said.startswith("hooks.follower: ") and "there is no such file" in shell.said
    assert json.loads(shell.run("check --json", code=2)) == {"mistakes": [shell.said], "warnings": []}
    shell.script.chmod(0o757)
    shell.document["hooks"] = {"leader": "lead.sh"}
    shell.run("check", code=2)
    assert "is writable by every user" in shell.said and "; run: chmod go-w" in shell.said


# -- run ---------------------------------------------------------------------------------------------------------------


def test_dry_run_shows_arguments_and_environment(shell: Shell) -> None:
    shell.document["hooks"] = {"leader": {"run": ["lead.sh", "two words"], "env": {"TARGET": "a b"}}}
    arguments, _, variables = shell.run("run leader --dry-run --node n2").partition("\n\n")
    assert [shlex.split(line) for line in arguments.splitlines()] == [
        [word] for word in (str(shell.script), "two words", "leader", "leader", "n2", "1")
    ]
    told = dict(line.split("=", 1) for line in shlex.split(variables))
    assert {"ZRAFT_NODE": "n2", "ZRAFT_TERM": "1", "ZRAFT_LEADER": "n2", "TARGET": "a b"}.items() <= told.items()
    assert {name for name in told if name.startswith("ZRAFT_")} == {*VARIABLES}


def test_dry_run_without_a_cluster_shows_an_example(shell: Shell, cluster: FakeCluster) -> None:
    shell.document["hooks"] = {"follower": "lead.sh"}
    order = shell.json("run follower --dry-run --node n3")
    assert order["argv"] == [str(shell.script), "follower", "follower", "n3", "1"]
    assert (order["env"]["ZRAFT_LEADER"], order["env"]["ZRAFT_REASON"]) == ("", "startup")
    assert (order["timeout_ms"], order["user"], order["cwd"]) == (60_000, None, cluster.directory)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("run leader", "only nodes run hooks; add --dry-run to see what a node would run"),
        (
            "run lead --dry-run",
            "EVENT: must be one of leader, follower, stop, candidate, leader_changed, power_off, not 'lead'",
        ),
        ("run leader --dry-run --node n9", "there is no node 'n9' in it; its nodes are n1, n2, n3"),
        ("run stop --dry-run", "hooks.stop: no program; set it there, or in ZRAFT_HOOKS_STOP"),
    ],
)
def test_run_refuses_invalid_arguments(shell: Shell, line: str, said: str) -> None:
    assert shell.run(line, code=2) == ""
    assert shell.said.endswith(said)


def test_run_and_check_start_no_program(shell: Shell, tmp_path: Path) -> None:
    shell.script.write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\n")
    shell.run("run leader --dry-run")
    shell.run("run leader", code=2)
    shell.run("check")
    assert list(tmp_path.iterdir()) == []


# -- pause and resume --------------------------------------------------------------------------------------------------


def test_pause_and_resume_ask_the_leader(shell: Shell, cluster: FakeCluster) -> None:
    cluster.leader = "n2"
    cluster.start()
    assert shell.run("pause").startswith(
        "hooks are paused: the job does not follow the leader until you run zraft hooks resume\n"
    )
    assert shell.json("resume") == {"paused": False}
    assert shell.asked == [True, False]
    assert {seen.node for seen in cluster.of(HooksPause)} >= {"n2"}


def test_pause_is_repeated_after_an_unknown_outcome(shell: Shell, cluster: FakeCluster) -> None:
    cluster.start()
    answers = [Reply(0, Outcome.UNKNOWN, message="leadership moved"), Reply(0, Outcome.REFUSED, message="busy")]
    last = shell.answer
    cluster.behaviour = lambda name, request, batch: answers.pop() if answers else last
    shell.run("pause")
    assert answers == []


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (Reply(0, Outcome.REFUSED, message="busy"), Unavailable),
        (SWALLOW, OutcomeUnknown),
        (Reply(0, Outcome.INVALID, message="no"), InvalidRequest),
    ],
)
def test_failed_pause_raises(
    shell: Shell, cluster: FakeCluster, connect: Callable[..., Client], answer: Reply | str, error: type[Exception]
) -> None:
    cluster.start()
    shell.answer = answer
    began = time.monotonic()
    with pytest.raises(error):
        connect(timeout_s=ANSWER_S).pause_hooks()
    assert time.monotonic() - began < 10 * ANSWER_S


def test_pause_without_a_cluster_is_exit_code_3(shell: Shell) -> None:
    shell.run("pause --timeout 0.3", code=3)
    assert "nothing happened" in shell.said


def test_hook_history_without_a_cluster_is_exit_code_3(shell: Shell) -> None:
    shell.run("history --timeout 0.3", code=3)
    assert "is the cluster running?" in shell.said
