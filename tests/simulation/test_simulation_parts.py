"""Small decisions of the simulator that only some seeds reach."""

from math import inf
from random import Random
from types import SimpleNamespace

import attrs
import pytest
from msgspec.inspect import type_info

from tests.explorer.host import Situation
from tests.explorer.search import Bounds, explore
from tests.simulation.established_cluster import established, plan
from tests.simulation.serving_cluster import WITH_SERVICE, serving
from zraft.config.job.definition import Mode
from zraft.raft.invariants import Broken
from zraft.raft.types import Entry, EntryKind
from zraft.simulation.client_process import ClientProcess
from zraft.simulation.copies import Copies, _Rollback, copy_of
from zraft.simulation.faults import Nemesis
from zraft.simulation.jobs.model import Setup, Version, draw_bad, draw_good
from zraft.simulation.jobs.trial import JobTrial
from zraft.simulation.liveness import Liveness
from zraft.simulation.own.trial import SHOWN_MAX, _contrast
from zraft.simulation.own.values import Values
from zraft.simulation.power_off.checker import TargetChecker
from zraft.simulation.rest import Rest
from zraft.simulation.run import run
from zraft.simulation.violation import Violation


def test_short_texts_are_contrasted_whole() -> None:
    same = "x" * (SHOWN_MAX - 1)
    assert _contrast(same + "a", same + "b") == (same + "a", same + "b")


def test_long_texts_are_cut_around_their_first_difference() -> None:
    half = SHOWN_MAX // 2
    ours, theirs = _contrast("x" * 200 + "a" * 200, "x" * 200 + "b")
    assert ours == "…" + "x" * half + "a" * half + "…"
    assert theirs == "…" + "x" * half + "b"


@attrs.define
class Account:
    name: str
    _balance: int


def test_private_field_of_an_attrs_class_is_drawn() -> None:
    account = Values().draw(type_info(Account), "account", Random(1))
    assert isinstance(account, Account) and isinstance(account._balance, int)


@pytest.mark.parametrize(
    ("faults", "is_required", "count"), [(WITH_SERVICE, True, 3), (WITH_SERVICE, False, 2), ({}, True, 2)]
)
def test_rest_checks_the_role_script_only_if_it_can_fail_a_required_check(faults, is_required, count) -> None:
    cluster, holder, standby = serving(faults=faults, is_check_required=is_required)
    rest = Rest(cluster, [holder, standby])
    assert rest.checks() == [rest.check_failing_script, rest.check_slow_disk, rest.check_role_script][:count]


@pytest.mark.parametrize(
    ("error", "broken", "text", "file"),
    [
        (Violation("L4", "n2 lags"), "L4", "L4 does not hold: a node that lags behind catches up: n2 lags", ""),
        (Broken("the term\nfalls"), "core", "the term falls", ""),
        (ValueError("no such thing"), "ValueError", "ValueError: no such thing", "test_simulation_parts.py"),
    ],
)
def test_run_reports_what_the_cluster_raises(error, broken, text, file, monkeypatch) -> None:
    def live(*_: object) -> None:
        raise error

    monkeypatch.setattr("zraft.simulation.run.live", live)
    report = run(plan(3))
    assert (report.broken, report.violation, report.where.partition(":")[0]) == (broken, text, file)


def test_partition_needs_enough_nodes() -> None:
    nemesis = Nemesis(established(3)[0])
    assert nemesis._partition("split")
    assert not nemesis._partition("ring")


def test_only_a_lasting_fault_of_a_process_is_undone() -> None:
    nemesis = Nemesis(established(3)[0])
    assert nemesis._disturb_process("write_error") and not nemesis._undo
    assert nemesis._disturb_process("slow") and len(nemesis._undo) == 1


def test_most_broken_hooks_are_repaired() -> None:
    nemesis = Nemesis(established(3)[0])
    assert all(nemesis._break({"check"}) for _ in range(40))
    assert 20 < len(nemesis._undo) < 40


def test_most_requests_ask_to_stop_a_job_that_is_not_stopped(monkeypatch) -> None:
    nemesis = Nemesis(established(3)[0])
    asked: list[bool] = []
    monkeypatch.setattr(nemesis, "set_stopped", lambda *, is_stopped: asked.append(is_stopped))
    for _ in range(40):
        nemesis._stop_or_start()
    assert 20 < asked.count(True) < 40


def test_node_outside_the_majority_keeps_no_links_one_direction_or_one_peer() -> None:
    cluster, _, _ = established(3)
    liveness = Liveness(cluster, Nemesis(cluster), None)
    links = {("n3", "n1"), ("n3", "n2"), ("n1", "n3"), ("n2", "n3")}
    kept = {tuple(sorted(links - {*liveness._disconnect(["n3"], ["n1", "n2"])})) for _ in range(60)}
    assert kept == {
        (),
        (("n3", "n1"), ("n3", "n2")),
        (("n1", "n3"), ("n2", "n3")),
        (("n1", "n3"), ("n3", "n1")),
        (("n2", "n3"), ("n3", "n2")),
    }


@pytest.mark.parametrize(
    ("setup", "may_be_slow", "may_never_answer"),
    [
        (Setup(), False, False),
        (Setup("oneshot"), True, True),
        (Setup(check="plain"), True, True),
        (Setup(check="required"), False, True),
        (Setup(check="required", start_period_ms=15_000), True, True),
    ],
)
def test_versions_start_slowly_or_never_only_where_that_is_visible(setup, may_be_slow, may_never_answer) -> None:
    random = Random(1)
    assert any(draw_good(random, setup).start_ms for _ in range(50)) == may_be_slow
    assert any(draw_bad(random, setup) == Version(inf) for _ in range(50)) == may_never_answer


@pytest.mark.parametrize("is_killed", [False, True])
def test_restart_of_the_leader_gives_it_a_new_process(is_killed) -> None:
    trial = JobTrial(plan(3), Setup())
    trial.watch(3_000)
    (leader,) = trial.simulation.leaders()
    trial.restart_leader(is_killed=is_killed)
    assert leader.ended and leader.node.process not in (leader, None)
    assert leader.guard._orphaned == is_killed


def test_only_a_running_follower_has_a_leader_for_a_rollback() -> None:
    cluster, leader, (follower, _) = established(3)
    copies = Copies(cluster, Random(1), lambda undo, spans: True)
    node = cluster.nodes[follower]
    assert cluster.run_until(lambda: copies._leader_of(node) is cluster.nodes[leader].process, 5_000)
    node.kill()
    assert copies._leader_of(node) is None


def test_commit_of_an_entry_that_no_disk_has_is_a_violation() -> None:
    cluster, _, _ = established(3)
    (leader,) = cluster.leaders()
    entry = Entry(leader.raft.term, leader.raft.log.last_index + 1, EntryKind.TICK, 0, b"")
    with pytest.raises(Violation, match=r"I6 .* durable on 0 of"):
        cluster.context.checker._check_durable_quorum(leader, [entry])


def test_search_reaches_the_renewal_in_a_quiet_turn() -> None:
    bounds = Bounds(Mode.SERVICE, ticks=1, faults=0, terms=1, yield_ticks=2, purpose=(Situation.QUIET_RENEWAL,))
    assert not explore(bounds).trace


def test_overlap_is_only_counted_if_the_checker_is_not_strict() -> None:
    cluster, holder, _ = serving()
    scripts = cluster.context.checker.scripts
    scripts.strict = False
    token = max(scripts.tokens)
    del scripts.tokens[token]
    scripts.started(object(), holder.id, token, lasting=False)
    assert scripts.overlaps == 1


def test_paused_client_has_not_run_since_its_first_pause() -> None:
    context = SimpleNamespace(now=10.0)
    process = ClientProcess(context)
    process.pause(5)
    context.now = 12.0
    process.pause(5)
    context.now = 17.0
    assert process.ran_until_ms == 10
    context.now = 18.0
    assert process.ran_until_ms == 18


@pytest.mark.parametrize("has_address", [False, True])
def test_version_fails_to_get_its_address_only_if_the_job_has_one(has_address) -> None:
    random = Random(1)
    versions = [draw_bad(random, Setup(has_address=has_address)) for _ in range(50)]
    assert any(not each.gets_address for each in versions) == has_address


def test_rollback_is_undone_if_no_heartbeat_arrives_in_time() -> None:
    cluster, leader, (follower, _) = established(3)
    node = cluster.nodes[follower]
    assert cluster.run_until(lambda: copy_of(node) is not None, 5_000)
    present = copy_of(node)
    cluster.restoring = follower
    _Rollback(cluster, node, cluster.nodes[leader].process, present, cluster.context.now - 1).begin(copy_of(node))
    assert node.disk is present.disk and node.process is not None
    assert node.hears is None and cluster.restoring is None
    assert not cluster.context.hits["rolled_back"]


@pytest.mark.parametrize(("term", "objection"), [(2, "has not won that term"), (1, "the last holder is None")])
def test_power_off_needs_a_won_term_and_a_last_holder(term, objection) -> None:
    cluster, leader, (follower, _) = established(3)
    checker = TargetChecker(cluster.context, None, leader)
    checker.leads(1, 0.0)
    with pytest.raises(Violation, match=f"in term {term}, but {objection}"):
        checker.ordered(follower, term, 0, 0.0)
