"""``zraft cluster restart`` without a node, against a pretended supervisor."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from zraft.cluster import rolling
from zraft.errors import Unavailable

SETTINGS = SimpleNamespace(nodes=[SimpleNamespace(id=name) for name in "abcd"])
ROWS = [("a", "running", "leader"), ("b", "running", "follower"), ("c", "failed", None), ("d", "stopped", None)]


def pretend(monkeypatch: pytest.MonkeyPatch, *, looks: int) -> list[str]:
    """Return the list of what happens. A restarted node has caught up when it is asked for the `looks`-th time."""
    steps: list[str] = []

    def ask(verb, node=None, *, timeout_s):
        steps.extend([node] if verb == "restart" else [])
        rows = [dict(zip(("node", "state", "role"), row, strict=True)) for row in ROWS]
        return SimpleNamespace(message=node, result={"nodes": rows})

    def statuses(settings, names):
        steps.append("?")
        applied = 9 if steps[-looks:] == ["?"] * looks else 8
        return dict.fromkeys(names, SimpleNamespace(leader="a", last_applied=applied, commit_index=9))

    monkeypatch.setattr(rolling.ControlClient, "of", lambda settings: nullcontext(SimpleNamespace(ask=ask)))
    monkeypatch.setattr(rolling, "ask_statuses", statuses)
    monkeypatch.setattr(rolling, "_differing", lambda settings, timeout_s: set())
    monkeypatch.setattr(rolling, "is_removed", lambda own, others: False)
    return steps


def test_a_running_node_is_stopped_only_when_the_one_before_has_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = pretend(monkeypatch, looks=2)
    assert list(rolling.restart_all(SETTINGS, 30)) == ["c", "d", "b", "a"]
    assert "".join(steps) == "cd??b??a"


def test_it_ends_at_a_node_that_does_not_catch_up(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = pretend(monkeypatch, looks=1_000)
    with pytest.raises(Unavailable, match=r"^d follows no leader .*; not restarted: b a$"):
        list(rolling.restart_all(SETTINGS, 0.1))
    assert "b" not in steps
