"""``zraft cluster restart`` against a pretended supervisor. a holds the lease, b leads, and hooks may be paused."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.support.statuses import status
from zraft.cluster import restart
from zraft.config import Config
from zraft.config.effective import Report, Setting
from zraft.errors import InvalidRequest
from zraft.wire.script_lease import LeaseView, ScriptRun

RESTARTED = status("a", "follower", 2, "b")
HOLDER = replace(RESTARTED, script=ScriptRun("done", 1, 0))


def pretend(monkeypatch: pytest.MonkeyPatch, *, paused=True, holder=HOLDER, here="ab", pid=7) -> list[str]:
    """Return the list of requests that the supervisor gets."""
    verbs: list[str] = []

    def ask(verb, node=None, *, timeout_s):
        verbs.append(verb)
        node = {"leader": "b", "follower": "a"}.get(node, node)
        rows = [{"node": name, "pid": pid, "state": "running", "role": None} for name in here]
        return SimpleNamespace(message=node, result={"node": node, "nodes": rows, "changes": {}, "notes": []})

    leader = replace(status("b", "leader", 2, "b", commit=9), script_lease=LeaseView("a", 1, 0, False, paused=paused))
    control = SimpleNamespace(ask=ask, check_version=lambda timeout_s: None)
    monkeypatch.setattr(restart.ControlClient, "of", lambda settings: nullcontext(control))
    monkeypatch.setattr(restart.drift, "running", lambda settings: {"a": holder, "b": leader})
    monkeypatch.setattr(restart, "ask_statuses", lambda *given, settings: {})
    return verbs


@pytest.mark.parametrize(
    ("node", "state"), [("a", {}), ("follower", {}), (None, {}), (None, {"here": "a"}), ("a", {"holder": None})]
)
def test_restart_of_the_holder_is_refused_before_any_change(monkeypatch, node, state) -> None:
    verbs = pretend(monkeypatch, **state)
    with pytest.raises(InvalidRequest, match="cannot restart a: .* zraft hooks resume"):
        list(restart.restart(Config(()), node, 30))
    assert {*verbs} <= {"which", "status"}


@pytest.mark.parametrize(
    ("node", "state", "restarted"),
    [
        ("leader", {}, "b"),
        (None, {"here": "b"}, "b"),
        ("a", {"paused": False}, "a"),
        ("a", {"holder": RESTARTED}, "a"),
        ("a", {"holder": None, "pid": None}, "a"),
    ],
)
def test_restart_that_ends_no_paused_script_is_allowed(monkeypatch, node, state, restarted) -> None:
    pretend(monkeypatch, **state)
    assert list(restart.restart(Config(()), node, 30)) == [restarted]


def test_restart_reports_changes_and_a_variable_that_has_not_reached_the_node(monkeypatch) -> None:
    pretend(monkeypatch, paused=False)
    before = {"hooks.grace_ms": Setting(1, "/cluster.yaml:1"), "log.level": Setting("info")}
    after = before | {"hooks.grace_ms": Setting(2, "/cluster.yaml:1")}
    in_this_shell = {"hooks.grace_ms": Setting(3, "/cluster.yaml:1"), "log.level": Setting("debug", "ZRAFT_LOG_LEVEL")}
    reports = iter([{"a": Report("", before)}, {"a": Report("", after)}])
    monkeypatch.setattr(restart.drift, "reports", lambda answers: next(reports))
    monkeypatch.setattr(restart.drift, "file_warnings", lambda settings, answers: {})
    monkeypatch.setattr(restart, "settings_of", lambda settings, node: in_this_shell)
    assert list(restart.restart(Config(()), "a", 30)) == [
        "a",
        "changed hooks.grace_ms: 1 -> 2",
        restart.Note("ZRAFT_LOG_LEVEL of this shell counts only after zraft cluster down and up"),
    ]
