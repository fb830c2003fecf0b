"""What the start, the recovery and the status make of a majority that has lost its data, without processes."""

import shlex

import msgspec
import pytest
from msgspec.structs import replace

from tests.replica.membership.emptied_nodes import LONG_MS, Nodes, founded_again, used
from tests.support.stopped_nodes import VOTERS, StoppedNodes, damage_log, disk_id, log, planned
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.cli.common.status_text import warnings_of
from zraft.cluster import existing_data, launch, lost_majority, other_sides, recovery
from zraft.errors import InvalidRequest, StorageError, Unavailable, ZraftError
from zraft.node.bootstrap import open_storage
from zraft.raft.types import Endpoints, Entry, Membership, encode_membership
from zraft.storage import data_directory, generation_file
from zraft.wire.generations import ORIGINAL, Generation, Mark, MemberHost
from zraft.wire.requests import Outcome, Reply, Status, lost_data_warning
from zraft.wire.sides import main_side

NEW_DISKS = {"n1": "a" * 32, "n2": "b" * 32}


def log_with(disk_ids: dict[str, str], count: int = 9, term: int = 1) -> list[Entry]:
    entries = log(count, term)
    entries[1] = msgspec.structs.replace(entries[1], data=encode_membership(Membership(VOTERS, disk_ids=disk_ids)))
    return entries


def found_again(stopped: StoppedNodes, count: int = 20, disk_ids: dict[str, str] = NEW_DISKS) -> None:
    """Give n3 the old data, and the others a longer log of their own founding."""
    stopped.begin("n3", log(9))
    for node, own in disk_ids.items():
        entries = log_with(disk_ids, count)
        stopped.begin(node, [replace(each, term=2) for each in entries], own=own)


def prepare(stopped: StoppedNodes) -> None:
    launch.prepare(launch.UpOptions(file=stopped.file), {}, lambda question: False).lock.release()


@pytest.mark.parametrize("has_terminal", [True, False])
def test_start_without_a_majority_names_the_survivor_and_the_recovery(stopped, monkeypatch, has_terminal):
    monkeypatch.setattr("os.isatty", lambda fd: has_terminal)
    stopped.begin("n3", log(9))
    with pytest.raises(Unavailable, match="the data of n1, n2 is lost, and only that of n3 is left") as raised:
        prepare(stopped)
    confirmation = [] if has_terminal else ["--yes-lose", "0123456789abcdef"]
    words = shlex.split(str(raised.value).partition("Run: ")[2])
    assert words == ["zraft", "cluster", "recover", "--config", str(stopped.file), "--node", "n3", *confirmation]
    assert not stopped.data("n1").exists()


def test_emptied_nodes_that_have_run_since_count_as_lost(stopped):
    stopped.begin("n3", log(9))
    for node, own in NEW_DISKS.items():
        stopped.begin(node, [], term=1, own=own)
        (stopped.data(node) / generation_file.NAME).write_bytes(Mark(ORIGINAL, (), has_lost_data=True).encode())
    with pytest.raises(Unavailable, match="the data of n1, n2 is lost"):
        prepare(stopped)
    assert planned(stopped).missing == ["n1", "n2"]


def test_node_that_never_ran_does_not_make_up_for_a_lost_one(stopped):
    stopped.begin("n3", log_with({node: disk_id(node) for node in ("n2", "n3")}))
    stopped.begin("n1", [], term=1)
    with pytest.raises(Unavailable, match="the data of n1, n2 is lost"):
        prepare(stopped)


@pytest.mark.parametrize("logs", [{"n2": 9, "n3": 8}, {"n3": 3}, {}], ids=["one lost", "first start", "all lost"])
def test_start_goes_on_with_a_quorum_or_without_any_commit(stopped, logs):
    for node, count in logs.items():
        stopped.begin(node, log(count))
    prepare(stopped)


def test_stored_commit_index_shows_data_without_any_command(stopped):
    stopped.begin("n3", log(3))
    storage = open_storage(stopped.config, "n3")
    storage.note_commit(log(3)[-1].id)
    storage.flush_commit()
    storage.close()
    with pytest.raises(Unavailable, match="only that of n3 is left"):
        prepare(stopped)


def test_start_goes_on_if_one_of_two_foundings_has_a_quorum(stopped):
    found_again(stopped)
    lost_majority.refuse(stopped.config, ())


def test_survivor_alone_may_start(stopped):
    stopped.begin("n3", log(9))
    lost_majority.refuse(stopped.config, ["n3"])
    with pytest.raises(Unavailable):
        lost_majority.refuse(stopped.config, ["n3", "n1"])


def test_damage_is_left_to_the_node(stopped):
    stopped.begin("n2", log(9))
    stopped.begin("n3", log(9))
    damage_log(stopped, "n2")
    prepare(stopped)


def test_voters_on_other_hosts_count_for_the_quorum(stopped):
    stopped.file.write_text("".join(each for each in stopped.file.read_text().splitlines(True) if "n2" not in each))
    stopped.begin("n3", log(9))
    prepare(stopped)


def test_interrupted_restore_is_not_taken_for_lost_data(stopped):
    stopped.begin("n3", log(9))
    data_directory.unfinished_path(stopped.data("n1"), data_directory.RESTORING).mkdir()
    with pytest.raises(StorageError, match="snapshot restore"):
        prepare(stopped)


def test_healthy_start_reads_no_log(stopped, monkeypatch):
    monkeypatch.delattr(lost_majority, "refuse")
    prepare(stopped)
    for node in VOTERS:
        stopped.begin(node, log(9))
    storage = open_storage(stopped.config, "n1")
    storage.settle()
    storage.close()
    (stopped.data("n1") / generation_file.NAME).write_bytes(Mark(ORIGINAL, (), has_lost_data=True).encode())
    assert not existing_data.is_partly_empty(stopped.config)
    prepare(stopped)


def test_recovery_does_not_choose_between_two_foundings(stopped):
    found_again(stopped)
    with pytest.raises(InvalidRequest, match=r"--node n1 keeps the data of n1 n2 .* --node n3 keeps the data of n3 "):
        planned(stopped)
    with pytest.raises(InvalidRequest, match="the quorum is not lost"):
        planned(stopped, "n1")
    plan = planned(stopped, "n3")
    assert (plan.chosen.node, plan.missing) == ("n3", ["n1", "n2"])
    assert "lost: all that n1 has, since it belongs to another cluster with this id" in recovery.losses(plan)


def test_start_does_not_choose_between_two_foundings(stopped):
    found_again(stopped, disk_ids={"n1": NEW_DISKS["n1"]})
    with pytest.raises(Unavailable, match="zraft cluster recover") as raised:
        prepare(stopped)
    assert "--node" not in str(raised.value)


def test_node_that_both_foundings_have_registered_gives_the_survivor_no_quorum(stopped):
    found_again(stopped, disk_ids=NEW_DISKS | {"n2": disk_id("n2")})
    assert planned(stopped, "n3").chosen.node == "n3"


def test_founding_that_has_committed_nothing_is_no_choice(stopped):
    found_again(stopped, count=3)
    assert planned(stopped).chosen.node == "n3"


def test_member_that_was_down_while_the_others_were_replaced_is_of_their_founding(stopped):
    stopped.begin("n3", log(9))
    stopped.begin("n1", log_with(NEW_DISKS | {"n3": disk_id("n3")}, 20), own=NEW_DISKS["n1"])
    with pytest.raises(InvalidRequest, match="the quorum is not lost"):
        planned(stopped)


def test_recovered_log_is_not_preferred_to_another_founding(stopped):
    found_again(stopped, disk_ids={"n1": NEW_DISKS["n1"]})
    (stopped.data("n1") / generation_file.NAME).write_bytes(Mark(Generation(5, 7), ()).encode())
    with pytest.raises(InvalidRequest, match="so choose"):
        planned(stopped)


def statuses_of(nodes: Nodes) -> dict[str, Status]:
    return {id: nodes.status(nodes[id]) for id in nodes.ids}


def test_status_shows_both_foundings_and_how_to_keep_either():
    nodes = founded_again()
    nodes.boot("n3")
    nodes.run(LONG_MS)
    statuses = statuses_of(nodes)
    statuses["n3"] = replace(statuses["n3"], term=99)
    leader = nodes.led().id
    statuses[leader] = replace(statuses[leader], lost_data=["n3"], warnings=[lost_data_warning("n3")])
    verdict = judge(statuses)
    assert verdict.level is Level.FAILING and "2 of 3 nodes up" in verdict.text
    for words in ("side of n3 has", "side of n1 n2 has", "cluster recover --node n3", "--node n3 --stale"):
        assert words in verdict.advice
    assert "member replace" not in verdict.advice and not warnings_of(statuses[leader], statuses)
    assert [each.node for each in main_side(statuses.values())] == ["n1", "n2"]


def test_survivor_that_was_partitioned_is_not_compared_with_the_other_founding():
    nodes = used()
    nodes.isolate("n3")
    nodes.wipe("n1", "n2")
    nodes.boot("n1", "n2")
    nodes.run(LONG_MS)
    nodes.write(40)
    nodes.heal()
    nodes.run(LONG_MS)
    assert not any(each.differences for each in statuses_of(nodes).values())


def test_recovery_refuses_while_another_founding_serves_at_the_addresses_of_the_members(stopped, monkeypatch):
    nodes = used()
    reply = Reply(1, Outcome.DONE, msgspec.to_builtins(nodes.status(nodes.led())), None)
    monkeypatch.setattr(other_sides, "ask", lambda *_, **__: {"n1": reply})
    hosts = [MemberHost(node, Endpoints("ipc://p", "ipc://c", "ipc://e"), "old disk") for node in VOTERS]
    hosts.append(MemberHost("n1", None, nodes.led().replica.raft.settings.disk_id))  # The survivor has met it.
    with pytest.raises(InvalidRequest, match="leads another cluster with this id"):
        other_sides.refuse_if_served(stopped.config, hosts)


def test_status_names_the_leaders_of_two_foundings():
    old, new = (nodes.status(nodes.led()) for nodes in (used(), used(seed=1)))
    old = replace(old, node="n1", leader="n1")
    new = replace(new, node="n2", leader="n2", side=replace(new.side, disk_ids=("other",)))
    for statuses in ({"n1": old, "n2": new}, {"n1": replace(old, other_founding="n2")}):
        verdict = judge(statuses)
        assert verdict.level is Level.SPLIT_BRAIN and "n1 and n2 lead different clusters" in verdict.advice


def test_start_fails_beside_another_founding_but_not_for_a_node_that_stays_out_after_a_recovery(stopped, monkeypatch):
    nodes = used()
    statuses = {"n1": None, "n3": replace(nodes.status(nodes["n3"]), stays_out="n3 stays out")}
    monkeypatch.setattr(launch, "ask_all", lambda settings: (settings, statuses))
    assert launch.check_one_founding(stopped.config, "") == []
    statuses["n3"] = replace(statuses["n3"], other_founding="n1")
    with pytest.raises(ZraftError, match=r"n1 leads a cluster that lacks the data of n3.*zraft status --dir b$"):
        launch.check_one_founding(stopped.config, "--dir b")


@pytest.mark.parametrize("second_is_emptied", [True, False])
def test_status_advises_the_recovery_only_if_a_start_would_not_help(second_is_emptied):
    nodes = used()
    nodes.kill("n2")
    emptied = ("n1", "n2") if second_is_emptied else ("n1",)
    nodes.wipe(*emptied)
    nodes.run(LONG_MS)
    nodes.boot(*emptied)
    nodes.run(LONG_MS)
    statuses = dict.fromkeys(VOTERS) | {id: nodes.status(nodes[id]) for id in (*emptied, "n3")}
    verdict = judge(statuses)
    assert verdict.level is Level.NO_LEADER and "member replace" not in verdict.advice
    assert ("on n3, zraft cluster recover" in verdict.advice) is second_is_emptied
    statuses["n3"] = replace(statuses["n3"], commit_index=0)  # As after an interrupted first start.
    assert "The data is left" not in judge(statuses).advice
