"""Which node gets the job before its node is removed. No processes."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.replica.finishing_situations import with_stop_grace
from tests.replica.virtual_power_off import Hosts
from zraft.admin.job.removal import successor
from zraft.cli.common import removal
from zraft.errors import ZraftError
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.wire.requests import HooksPause

NODES = ("n1", "n2", "n3")


def cluster(on_failure=OnFailure.BLOCK):
    pair = {"leader": Program(("/start",)), "follower": Program(("/stop",), 5_000, on_failure=on_failure)}
    return Hosts(3, without_hook=NODES, pair=pair)


def chosen(hosts, *removed, voters=NODES):
    hosts.run(500)
    return successor({id: hosts.status(hosts[id]) for id in NODES}, voters, removed)


@pytest.mark.parametrize(("removed", "expected"), [(["n1"], "n2"), (["n1", "n2"], "n3"), (["n2"], None), (NODES, None)])
def test_job_moves_to_a_voter_that_stays(removed, expected):
    assert chosen(cluster(), *removed) == expected


def test_learner_or_unfit_voter_is_passed_over():
    hosts = cluster()
    assert chosen(hosts, "n1", voters=("n1", "n3")) == "n3"
    hosts["n2"].set_check(failure="exit code 1")
    assert chosen(hosts, "n1") == "n3"


def test_job_stays_if_its_hook_does_not_block():
    assert chosen(cluster(OnFailure.RETRY), "n1") is None


@pytest.mark.parametrize(("stop_grace_ms", "expected"), [(30_000, "n2"), (0, None)])
def test_running_job_moves_for_its_stop_grace(stop_grace_ms, expected):
    assert successor(with_stop_grace(stop_grace_ms).statuses(), ("n1", "n2"), ["n1"]) == expected


def test_only_a_blocking_hook_sends_the_job_to_an_unfit_voter():
    hosts, service = cluster(), with_stop_grace()
    for each in (hosts, service):
        each["n2"].set_check(failure="exit code 1")
        each.run(500)
    assert chosen(hosts, "n1", voters=("n1", "n2")) == "n2"
    assert successor(service.statuses(), ("n1", "n2"), ["n1"]) is None


def test_paused_job_stays():
    hosts = cluster()
    hosts.ask(hosts["n1"], HooksPause(1, True))
    assert chosen(hosts, "n1") is None


def remove_with_yes(monkeypatch, statuses, transfer, voters=("n1", "n2")):
    members = SimpleNamespace(leader="n1", members=[SimpleNamespace(node=id, role="voter") for id in voters])
    monkeypatch.setattr(removal, "ask_all", lambda config: (config, statuses))
    monkeypatch.setattr(removal, "transfer", transfer)
    removal.stop_job_first(None, members, ["n1"], yes=True)


def test_yes_moves_a_running_job_too(monkeypatch, capsys):
    targets = []
    remove_with_yes(monkeypatch, with_stop_grace().statuses(), lambda _, target, *__: targets.append(target))
    assert (targets, capsys.readouterr().err) == (["n2"], "")


def test_slow_leader_is_asked_again_before_its_removal(monkeypatch):
    statuses = with_stop_grace().statuses()
    members = SimpleNamespace(leader="n1", members=[SimpleNamespace(node=id, role="voter") for id in ("n1", "n2")])
    monkeypatch.setattr(removal, "ask_all", lambda config: (config, statuses | {"n1": None}))
    monkeypatch.setattr(removal, "ask_statuses", lambda *_, **__: {"n1": statuses["n1"]})
    monkeypatch.setattr(removal, "transfer", transfer := Mock())
    removal.stop_job_first(None, members, ["n1"], yes=True)
    assert transfer.called


def test_removal_does_not_take_a_silent_leader_for_a_clean_stop(monkeypatch):
    hosts = cluster()
    hosts.run(500)
    statuses, outcomes = {id: hosts.status(hosts[id]) for id in NODES}, []

    def poll(config, take):
        outcomes.extend(take(config, each) for each in (statuses | {"n1": None}, statuses))

    monkeypatch.setattr(removal, "transfer", Mock())
    monkeypatch.setattr(removal, "poll", poll)
    removal._move_job(None, {"n1": SimpleNamespace(host_loss=SimpleNamespace(pause_ms=600_000))}, ["n2"], "n1")
    assert outcomes == [None, ""]


def test_yes_goes_on_if_the_move_fails(monkeypatch, capsys):
    remove_with_yes(monkeypatch, with_stop_grace().statuses(), Mock(side_effect=ZraftError("n2 is slow")))
    assert "only --grace: n2 is slow" in capsys.readouterr().err


def test_yes_does_not_move_hooks_that_have_no_stop_grace(monkeypatch, capsys):
    hosts = cluster()
    hosts.run(500)
    remove_with_yes(monkeypatch, {id: hosts.status(hosts[id]) for id in NODES}, transfer := Mock())
    assert (transfer.called, capsys.readouterr().err) == (False, "")


def test_removal_without_a_successor_notes_the_short_grace(monkeypatch, capsys):
    remove_with_yes(monkeypatch, with_stop_grace().statuses(), None, voters=["n1"])
    assert "only --grace" in capsys.readouterr().err
