"""``zraft cluster restart`` without a node, against a pretended supervisor."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.support.statuses import status
from zraft.cluster import rolling
from zraft.config import Config, Node
from zraft.config.schema import Membership
from zraft.errors import Unavailable, ZraftError

SETTINGS = SimpleNamespace(nodes=[SimpleNamespace(id=name) for name in "abcd"], spans_hosts=False)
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


def joined(monkeypatch: pytest.MonkeyPatch, up: str, differing: list[str]) -> Config:
    """Return the configuration of the host a. Of the members a, b and c, those in `up` answer."""
    nodes = tuple(Node(name, "", "", "") for name in "abc")
    own = Config(nodes[:1], membership=Membership(file="/nowhere/members.json"))
    answers = dict.fromkeys("abc") | {
        name: replace(status(name, "follower", 1, "b"), voters=("a", "b", "c"), machines={"bank": None}) for name in up
    }
    reply = SimpleNamespace(message="a", result={"nodes": [{"node": "a", "state": "running", "role": "follower"}]})
    control = SimpleNamespace(ask=lambda *words, timeout_s: reply)
    found = SimpleNamespace(differences=[SimpleNamespace(machine=name) for name in differing])
    monkeypatch.setattr(rolling.ControlClient, "of", lambda settings: nullcontext(control))
    monkeypatch.setattr(rolling, "ask_all", lambda settings: (replace(own, nodes=nodes), answers))
    monkeypatch.setattr(rolling, "ask_statuses", lambda settings, names: {name: answers[name] for name in names})
    monkeypatch.setattr(rolling, "verify", lambda settings, timeout_s: found)
    return own


@pytest.mark.parametrize("up", ["abc", "ab"])
def test_joined_host_compares_its_state_with_other_hosts(monkeypatch: pytest.MonkeyPatch, up: str) -> None:
    assert list(rolling.restart_all(joined(monkeypatch, up, []), 30)) == ["a"]
    with pytest.raises(ZraftError, match="restart of a, replicas have diverged in the state machine bank"):
        list(rolling.restart_all(joined(monkeypatch, up, ["bank"]), 30))


@pytest.mark.parametrize("up", ["a", ""])
def test_joined_host_without_a_majority_restarts_with_a_note(monkeypatch: pytest.MonkeyPatch, up: str) -> None:
    _, note = rolling.restart_all(joined(monkeypatch, up, ["bank"]), 30)
    assert str(note).startswith("note: there is no quorum, so the state of a was not compared")
