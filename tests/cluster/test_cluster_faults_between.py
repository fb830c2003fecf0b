"""Which links a partition cuts, compared with a check of every pair of nodes."""

from collections.abc import Sequence
from pathlib import Path
from threading import Barrier
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zraft import config
from zraft.cluster import faults
from zraft.cluster.faults import links_between as between
from zraft.errors import InvalidRequest

NODES = ["n1", "n2", "n3", "n4", "n5"]


@given(st.lists(st.sampled_from(["a", "b", "c", ""]), min_size=5, max_size=5), st.booleans())
def test_partition_cuts_only_links_between_groups(colours: list[str], one_way: bool) -> None:
    names = sorted({colour for colour in colours if colour})
    groups = [[node for node, own in zip(NODES, colours, strict=True) if own == colour] for colour in names]
    if len(groups) < 2:
        return
    links = between(NODES, groups, one_way=one_way)
    colour = dict(zip(NODES, colours, strict=True))
    for source in NODES:
        for target in NODES:
            apart = bool(colour[source] and colour[target]) and colour[source] != colour[target]
            lost = apart and (not one_way or colour[source] == names[0])
            assert (target in links[source][0]) == lost, "the sender loses it"
            assert (source in links[target][1]) == lost, "the receiver drops it too"


def test_single_group_is_cut_off_from_all_others() -> None:
    assert between(NODES, [["n1", "n2"]]) == between(NODES, [["n1", "n2"], ["n3", "n4", "n5"]])


@pytest.mark.parametrize(
    ("groups", "why"),
    [
        ([["n1"], ["n9"]], "n9: no such node; there are n1, n2, n3, n4, n5"),
        ([["n1", "n2"], ["n2"]], "n2: in two groups"),
        ([["n1"], []], "a group has no nodes"),
        ([NODES], "a group has no nodes"),
    ],
)
def test_invalid_groups_are_refused(groups: list[list[str]], why: str) -> None:
    with pytest.raises(InvalidRequest, match=why):
        between(NODES, groups)


def test_cut_links_asks_nodes_in_parallel(monkeypatch: pytest.MonkeyPatch) -> None:
    together = Barrier(len(NODES), timeout=10)

    def ask_nodes(*_: object, nodes: Sequence[str], timeout_s: float) -> dict[str, None]:
        together.wait()
        return dict.fromkeys(nodes)

    monkeypatch.setattr(faults, "ask_nodes", ask_nodes)
    settings = config.load(Path(__file__).parents[2] / "config" / "cluster.yaml")
    assert faults.cut_links(settings, between(NODES, [["n1"]]), NODES) == NODES


def test_isolating_a_node_keeps_earlier_cuts(monkeypatch: pytest.MonkeyPatch) -> None:
    cuts = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
    answers = {node: SimpleNamespace(cut_off_from=others) for node, others in cuts.items()}
    monkeypatch.setattr(faults, "resolve_role", lambda settings, role: "n2")
    monkeypatch.setattr(faults, "ask_all", lambda settings: (settings, answers))
    monkeypatch.setattr(faults, "rows_of", lambda settings: {})
    monkeypatch.setattr(faults, "partition", lambda settings, rows, groups, one_way: " | ".join(groups))
    assert faults.carry_out(Mock(), "isolate", "leader") == "n2 | n1 | n3"


@pytest.mark.parametrize(
    ("verb", "hung", "said"),
    [
        ("isolate", ["n2"], "n3 is isolated; n2 did not answer"),
        ("isolate", ["n3"], "n3 is isolated; n3 did not answer"),
        ("reconnect", ["n2"], "n3 is reconnected; n2 did not answer"),
        ("isolate", ["n2", "n3"], None),
        ("reconnect", ["n3"], None),
    ],
)
def test_silent_node_does_not_hide_what_was_done(
    monkeypatch: pytest.MonkeyPatch, verb: str, hung: list[str], said: str | None
) -> None:
    monkeypatch.setattr(faults, "_move", Mock(side_effect=faults.UnansweredError(hung)))
    if said is None:
        with pytest.raises(faults.UnansweredError):
            faults.carry_out(Mock(), verb, "n3")
    else:
        assert faults.carry_out(Mock(), verb, "n3").startswith(said)
