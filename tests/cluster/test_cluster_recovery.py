"""`zraft cluster recover`: a cluster without a quorum continues as one node, with the most up-to-date log."""

import errno
import os
import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from tests.support.stopped_nodes import MEMBERSHIP, SESSION, StoppedNodes, damage_log, disk_id, log, planned, survivors
from zraft.cli import recover as command
from zraft.cli.snapshot import restore
from zraft.cluster import recovery as recover
from zraft.cluster.recovery import find, newest_snapshot
from zraft.errors import ConfigError, InvalidRequest, NotFound, StorageError
from zraft.node.bootstrap import open_storage, read_mark
from zraft.raft.membership import Change, enter_joint, target_membership
from zraft.raft.types import Entry, EntryId, EntryKind, Membership, Snapshot, encode_membership
from zraft.storage import data_directory as directories
from zraft.storage import generation_file
from zraft.storage import snapshots as snapshotfile
from zraft.storage.filesystem import File, OsFileSystem
from zraft.storage.snapshots import DIRECTORY, NewFile, file_name
from zraft.storage.wal import Storage
from zraft.storage.write_queue import Draft
from zraft.wire.generations import Generation, Mark

pytestmark = pytest.mark.long

CLUSTER = "0123456789abcdef"


@pytest.fixture(autouse=True)
def least_leap() -> Iterator[None]:
    """Take clock and chance away, so that a leap shows which numbers were found. No node runs, so none is awaited."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: 0)
        patch.setattr(random.SystemRandom, "randrange", lambda self, *limits: len(limits) - 1)
        patch.setattr("zraft.cluster.other_sides.TIMEOUT_S", 0.0)
        yield


def carried_out(stopped: StoppedNodes, node: str | None = None) -> recover.Recovered:
    with survivors(stopped) as found:
        return recover.recover(stopped.config, recover.plan(stopped.config, found, node), {})


def five(stopped: StoppedNodes) -> None:
    """Configure a cluster of five nodes."""
    nodes = "".join(
        f"  - {{id: n{n}, peer: ipc://{n}.p, client: ipc://{n}.c, events: ipc://{n}.e}}\n" for n in range(1, 6)
    )
    stopped.file.write_text(f'cluster: {{id: "{CLUSTER}"}}\nnodes:\n{nodes}storage: {{directory: data}}\n')


def log_of_five(count: int, term: int = 1) -> list[Entry]:
    voters = tuple(f"n{number}" for number in range(1, 6))
    membership = Membership(voters, disk_ids={node: disk_id(node) for node in voters})
    entries = log(count, term)
    entries[1] = msgspec.structs.replace(entries[1], data=encode_membership(membership))
    return entries


@pytest.mark.parametrize(
    ("first", "second", "better"),
    [
        ((9, 1), (8, 1), "n1"),
        ((9, 1), (7, 2), "n2"),
        ((9, 3), (9, 2), "n1"),
        ((6, 2), (12, 1), "n1"),
        ((9, 1), (9, 1), "n1"),
    ],
)
def test_plan_chooses_most_up_to_date_log(
    stopped: StoppedNodes, first: tuple[int, int], second: tuple[int, int], better: str
) -> None:
    five(stopped)
    stopped.begin("n1", log_of_five(*first))
    stopped.begin("n2", log_of_five(*second))
    found = planned(stopped)
    assert (found.chosen.node, found.missing) == (better, ["n3", "n4", "n5"])


def test_plan_refuses_while_quorum_exists(stopped: StoppedNodes) -> None:
    stopped.begin("n1", log(9))
    stopped.begin("n3", log(8))
    with pytest.raises(
        InvalidRequest,
        match="the complete logs of n1, n3 are here, a majority of the voters n1, n2, n3; start them with",
    ):
        planned(stopped)


def test_damaged_and_foreign_logs_do_not_count_for_quorum(stopped: StoppedNodes) -> None:
    stopped.begin("n1", log(9))
    stopped.begin("n2", log(9))
    stopped.begin("n3", log(9), own="f" * 32)
    damage_log(stopped, "n2")
    with survivors(stopped) as found:
        damage = {each.node: each.damage for each in found}
    assert (damage["n1"], damage["n3"]) == ("", "")
    assert "damaged at offset 4096" in damage["n2"]
    assert planned(stopped).chosen.node == "n1"


def test_short_log_does_not_count_for_quorum(stopped: StoppedNodes, capsys: pytest.CaptureFixture[str]) -> None:
    """With n2 lost, there is no quorum to start: n1 neither votes nor is elected."""
    stopped.begin("n1", log(12), term=4, lost=3)
    stopped.begin("n3", log(8))
    found = planned(stopped)
    assert (found.chosen.node, found.chosen.last.index, found.chosen.lost) == ("n1", 9, EntryId(1, 12))
    assert found.chosen.term == 5, "the term of the vote, which only the slot still has"
    assert found.missing == ["n2"]
    lines = recover.losses(found)
    assert lines[0].startswith("n1 continues alone with what is left of its log, up to entry 9 of term 1;")
    assert lines[1] == "lost: entries 10..12, which n1 had acknowledged; its log is damaged"
    other = planned(stopped, "n3")
    assert other.missing == ["n1", "n2"]
    assert "lost: entries after 8 of term 1 that only n1, n2 had" in recover.losses(other)[1]
    command.recover(stopped.config, node=None, typed=None, dry_run=True, as_json=False)
    assert "* n1     log up to entry 9 of term 1, damaged: entries 10..12, which it had" in capsys.readouterr().out
    done = carried_out(stopped)
    assert done.snapshot.last == EntryId(1_000_012, 1_000_012), "above all acknowledged entries"
    with survivors(stopped) as left:
        assert [(each.node, each.is_whole) for each in left] == [("n1", True)]


def test_plan_refuses_short_log_with_whole_majority(stopped: StoppedNodes) -> None:
    stopped.begin("n1", log(12), lost=3)
    stopped.begin("n2", log(9))
    stopped.begin("n3", log(9))
    with pytest.raises(InvalidRequest, match="the complete logs of n2, n3 are here, a majority"):
        planned(stopped)


def test_joint_membership_needs_both_majorities(stopped: StoppedNodes) -> None:
    joint = enter_joint(MEMBERSHIP, target_membership(MEMBERSHIP, Change(remove=("n3",))))
    entries = [*log(8), Entry(1, 9, EntryKind.MEMBERSHIP, 90, encode_membership(joint))]
    stopped.begin("n1", entries)
    stopped.begin("n3", log(8))
    found = planned(stopped)
    assert found.membership.outgoing == ("n1", "n2", "n3")
    assert (found.chosen.node, found.missing) == ("n1", ["n2"])


def test_new_majority_alone_is_no_joint_quorum(stopped: StoppedNodes) -> None:
    five(stopped)
    entries = log_of_five(8)
    before = msgspec.msgpack.decode(entries[1].data, type=Membership)
    joint = enter_joint(before, target_membership(before, Change(remove=("n4", "n5"))))
    for node in ("n1", "n2"):
        stopped.begin(node, [*entries, Entry(1, 9, EntryKind.MEMBERSHIP, 90, encode_membership(joint))])
    found = planned(stopped)
    assert (found.membership.voters, found.membership.outgoing) == (("n1", "n2", "n3"), before.voters)
    assert found.missing == ["n3", "n4", "n5"]


def snapshots(stopped: StoppedNodes, node: str, *counts: int, term: int = 1) -> list[Path]:
    """Write a snapshot for each number of entries into a data directory; `term` is that of their last entries."""
    OsFileSystem(stopped.data(node)).mkdir(DIRECTORY)
    home = stopped.data(node) / DIRECTORY
    paths = []
    for count in counts:
        draft = Draft(EntryId(term, count), 9, MEMBERSHIP)
        new = NewFile(OsFileSystem(home), file_name(draft.last), "part", stopped.config.cluster_id, draft)
        for piece in stopped.state(log(count, term)).snapshot():
            new.write(piece)
        new.finish()
        paths.append(home / file_name(draft.last))
    return paths


def test_log_older_than_snapshot_does_not_count_for_quorum(stopped: StoppedNodes) -> None:
    """Its node refuses to start. If its log counted, the user could neither start the cluster nor recover it."""
    stopped.begin("n1", log(9))
    stopped.begin("n2", log(9))
    snapshots(stopped, "n2", 7, term=4)
    assert planned(stopped, "n1").missing == ["n2", "n3"]
    with pytest.raises(StorageError, match="the end of the log is lost"):
        open_storage(stopped.config, "n2")


def test_newest_snapshot_skips_unreadable_file(stopped: StoppedNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    stopped.begin("n2", log(9))
    snapshots(stopped, "n2", 5, 7)
    examine, calls = snapshotfile.examine, list[File]()

    def bad_at_first(file: File) -> tuple[int, Snapshot]:
        calls.append(file)
        if len(calls) == 1:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return examine(file)

    monkeypatch.setattr(snapshotfile, "examine", bad_at_first)
    found = newest_snapshot(OsFileSystem(stopped.data("n2")), stopped.config.cluster_id)
    assert found is not None and found.last.index == 5


def test_newest_snapshot_skips_damaged_file(stopped: StoppedNodes) -> None:
    stopped.begin("n2", log(9))
    _, path = snapshots(stopped, "n2", 5, 7)
    fs = OsFileSystem(stopped.data("n2"))
    assert newest_snapshot(fs, stopped.config.cluster_id).last == EntryId(1, 7)
    path.write_bytes(path.read_bytes()[:-1] + b"x")
    assert newest_snapshot(fs, stopped.config.cluster_id).last == EntryId(1, 5)
    with survivors(stopped) as found:
        assert recover.read_state(stopped.config, found[0])._machines["kv"].revision == 6, "the later log is applied"


def test_recover_advances_state_above_all_logs(stopped: StoppedNodes) -> None:
    five(stopped)
    stopped.begin("n2", log_of_five(9, term=4), term=6)
    stopped.begin("n4", log_of_five(12, term=3), term=40)
    done = carried_out(stopped)
    assert done.snapshot.last == EntryId(1_000_040, 1_000_040), "above the highest term and index of all logs"
    (found,) = find(stopped.config, lambda line: None)
    found.fs.close()
    assert (found.node, found.damage, found.term) == ("n2", "", 1_000_040)
    assert found.membership == Membership(("n2",), disk_ids={"n2": found.disk_id})
    assert found.disk_id != disk_id("n2"), "returning old members treat it as a node that has lost its data"
    machines = recover.read_state(stopped.config, found)
    assert machines._machines["kv"].revision == 1_000_040
    assert [session.number for session in machines.sessions] == [SESSION], "repeated requests are not applied twice"


def test_recover_sets_old_directories_aside_unchanged(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]
) -> None:
    five(stopped)
    for node, count in (("n1", 8), ("n2", 9)):
        stopped.begin(node, log_of_five(count))
    before = contents()
    done = carried_out(stopped)
    after = contents()
    for name, data in before.items():
        parts = name.split("/")
        if parts[0] == "data":
            assert after["/".join(["data", f"{parts[1]}.aside-1", *parts[2:]])] == data
    assert done.aside == {node: str(stopped.data(f"{node}.aside-1")) for node in ("n1", "n2")}
    assert sorted(path.name for path in (stopped.path / "data").iterdir()) == ["n1.aside-1", "n2", "n2.aside-1"]


def test_recover_leaves_only_survivor_in_configuration(stopped: StoppedNodes) -> None:
    stopped.begin("n2", log(9))
    carried_out(stopped)
    assert [(node.id, node.join) for node in stopped.config.nodes] == [("n2", True)]
    assert stopped.config.initial_voters == ()
    assert stopped.config.cluster_id == int(CLUSTER, 16), "clients can continue"


def test_recover_changes_nothing_if_node_list_is_fixed(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]
) -> None:
    stopped.begin("n2", log(9))
    unusual = "  - id: n9\n    peer: ipc://p\n    client: ipc://c\n    events: ipc://e\n    ? join\n    : false\n"
    stopped.file.write_text(stopped.file.read_text().replace("nodes:\n", f"nodes:\n{unusual}"))
    before = contents()
    with pytest.raises(ConfigError, match="cannot be changed automatically"):
        carried_out(stopped)
    assert contents() == before


def test_recover_uses_snapshot_and_later_log(stopped: StoppedNodes) -> None:
    """A log that begins after a snapshot: recover, append an entry, and recover again."""
    stopped.begin("n2", log(9))
    carried_out(stopped)
    nodes = stopped.file.read_text().replace("join: true", "join: false")
    more = "".join(
        f"  - {{id: {n}, peer: ipc://{n}.p, client: ipc://{n}.c, events: ipc://{n}.e}}\n" for n in ("n8", "n9")
    )
    stopped.file.write_text(nodes.replace("storage:", more + "storage:"))
    three = Membership(("n2", "n8", "n9"))
    with survivors(stopped) as found:
        last, machines = found[0].last, recover.read_state(stopped.config, found[0])
    entry = Entry(last.term + 1, last.index + 1, EntryKind.MEMBERSHIP, machines.time_ms, encode_membership(three))
    stopped.begin("n2", [entry], own="unused")
    found_plan = planned(stopped)
    assert (found_plan.chosen.last, found_plan.missing) == (entry.id, ["n8", "n9"])
    done = carried_out(stopped)
    assert done.snapshot.last == EntryId(entry.term + 1_000_000, entry.index + 1_000_000)
    with survivors(stopped) as found:
        assert recover.read_state(stopped.config, found[0])._machines["kv"].revision == 2_000_010


def test_find_refuses_running_node(stopped: StoppedNodes) -> None:
    stopped.begin("n1", log(9))
    with (
        survivors(stopped),
        pytest.raises(ConfigError, match="n1 is running with the data in .*; stop all nodes first"),
    ):
        find(stopped.config, lambda line: None)


def test_plan_refuses_without_logs(stopped: StoppedNodes) -> None:
    with pytest.raises(NotFound, match="no readable log of a node of "):
        planned(stopped)


def test_damaged_logs_lead_to_newest_intact_snapshot(stopped: StoppedNodes, capsys: pytest.CaptureFixture[str]) -> None:
    for node in ("n1", "n3"):
        stopped.begin(node, log(9))
        damage_log(stopped, node)

    def refused() -> str:
        with pytest.raises(StorageError) as caught:
            command.recover(stopped.config, node=None, typed=None, dry_run=True, as_json=False)
        return str(caught.value)

    said = refused()
    assert said.count("damaged at offset 4096") == 2
    assert "zraft member replace" not in said, "that needs a quorum"
    assert said.endswith("from a backup: zraft snapshot restore FILE --dir NEW")
    (older,), (newest, damaged) = snapshots(stopped, "n1", 6), snapshots(stopped, "n3", 7, 8)
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"x")
    assert refused().endswith(f"which has all entries up to 7: zraft snapshot restore {newest} --dir NEW")
    newest.unlink()
    assert refused().endswith(f"which has all entries up to 6: zraft snapshot restore {older} --dir NEW")
    restore(older, directory=stopped.path / "new", config_file=None, nodes=None, as_json=False)
    assert "with 3 nodes from entry 6" in capsys.readouterr().out


@pytest.mark.parametrize("as_json", [False, True])
def test_recover_warns_that_missing_hosts_are_not_powered_off(
    stopped: StoppedNodes, capsys: pytest.CaptureFixture[str], as_json: bool
) -> None:
    """The warning precedes the confirmation. It leaves out n2, whose damaged log is on this host."""
    stopped.begin("n1", log(12))
    stopped.begin("n2", log(12))
    damage_log(stopped, "n2")
    pair = "hooks:\n  leader: {run: /bin/true, mode: oneshot}\n  follower: /bin/true\n"

    def warnings(hooks: str) -> str:
        stopped.write_config(CLUSTER, hooks)
        with pytest.raises(ConfigError, match="nothing was changed"):
            command.recover(stopped.config, node=None, typed="no", dry_run=False, as_json=as_json)
        return capsys.readouterr().err

    assert "power-off" not in warnings(pair)
    assert "warning: the power-off hook will not run for n3. " in warnings(f"{pair}  power_off: /bin/true\n")
    stopped.begin("n3", log(12), lost=3)
    assert "power-off" not in warnings(f"{pair}  power_off: /bin/true\n")


def test_losses_name_missing_entries(stopped: StoppedNodes) -> None:
    five(stopped)
    stopped.begin("n1", log_of_five(9, term=2))
    stopped.begin("n2", log_of_five(12))
    lines = recover.losses(planned(stopped))
    assert lines[0].startswith("n1 continues alone with its whole log, up to entry 9 of term 2; its last entries are")
    assert lines[1].startswith("lost: entries after 9 of term 2 that only n3, n4, n5 had")
    assert lines[2].startswith("n3, n4, n5, n2 must join again without data")
    assert lines[3].startswith("warning: after zraft hooks pause, the job on n3, n4, n5 runs on")
    other = recover.losses(planned(stopped, "n2"))
    assert other[2] == "lost: entries that only n1 has, up to entry 9 of term 2, although its log is here"
    with pytest.raises(InvalidRequest, match="n5: no readable log of this node is here; there are logs of n1, n2"):
        planned(stopped, "n5")


class Stopped(Exception):
    """The command was interrupted here."""


STEPS = ("create_from_snapshot", "_remove_others", "set_aside 1", "set_aside 2", "rename_into_place")


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("after", [False, True])
def test_repeated_recover_finishes_interrupted_one(
    stopped: StoppedNodes, step: str, after: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    five(stopped)
    stopped.begin("n1", log_of_five(8))
    stopped.begin("n2", log_of_five(9))
    name, _, number = step.partition(" ")
    home = directories if name in ("set_aside", "rename_into_place") else recover
    original = getattr(home, name)
    calls = [0]

    def interrupted(*given, **named):
        calls[0] += 1
        if calls[0] != int(number or 1):
            return original(*given, **named)
        if after:
            original(*given, **named)
        raise Stopped

    monkeypatch.setattr(home, name, interrupted)
    with pytest.raises(Stopped):
        carried_out(stopped)
    monkeypatch.undo()
    blank = [node.id for node in stopped.config.nodes if not stopped.data(node.id).exists()]
    assert not set(blank) & set(stopped.config.initial_voters) - {"n3", "n4", "n5"}, "no node founds another cluster"
    begun = recover.interrupted(stopped.config)
    recover.finish(stopped.config, begun)
    if not begun:
        with survivors(stopped) as found:
            alone = [each.node for each in found if each.membership is not None and each.membership.voters == ("n2",)]
        if not alone:
            carried_out(stopped)
    assert [node.id for node in stopped.config.nodes] == ["n2"]
    with survivors(stopped) as found:
        assert [(each.node, each.membership.voters, each.last) for each in found] == [
            ("n2", ("n2",), EntryId(1_000_009, 1_000_009))
        ]
        assert recover.read_state(stopped.config, found[0])._machines["kv"].revision == 1_000_009


# -- the command -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("typed", ["", "0123456789abcde", "yes", "fedcba9876543210"])
def test_recover_command_refuses_wrong_cluster_id(
    stopped: StoppedNodes, typed: str, contents: Callable[[], dict[str, bytes]], capsys: pytest.CaptureFixture[str]
) -> None:
    stopped.begin("n2", log(9))
    before = contents()
    with pytest.raises(
        ConfigError, match="is not the id of this cluster, which is 0123456789abcdef; nothing was changed"
    ):
        command.recover(stopped.config, node=None, typed=typed, dry_run=False, as_json=False)
    assert contents() == before
    assert "* n2     log up to entry 9 of term 1; newest term 1" in capsys.readouterr().out


def test_recover_command_needs_id_without_terminal(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]
) -> None:
    stopped.begin("n2", log(9))
    before = contents()
    with pytest.raises(ConfigError, match="no terminal on which to confirm .* add --yes-lose 0123456789abcdef"):
        command.recover(stopped.config, node=None, typed=None, dry_run=False, as_json=False)
    assert contents() == before


def test_dry_run_shows_plan_and_changes_nothing(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]], capsys: pytest.CaptureFixture[str]
) -> None:
    stopped.begin("n2", log(9))
    before = contents()
    command.recover(stopped.config, node=None, typed=None, dry_run=True, as_json=True)
    assert contents() == before
    told = msgspec.json.decode(capsys.readouterr().out)
    assert (told["chosen"], told["missing"], told["recovered"]) == ("n2", ["n1", "n3"], None)
    assert told["survivors"] == [
        {"node": "n2", "directory": str(stopped.data("n2")), "damage": None, "term": 1, "last_index": 9, "last_term": 1}
        | {"lost_index": None, "lost_term": None}
    ]
    command.recover(stopped.config, node=None, typed="0123456789ABCDEF", dry_run=False, as_json=True)
    done = msgspec.json.decode(capsys.readouterr().out)["recovered"]
    assert (done["index"], done["term"], list(done["aside"])) == (1_000_009, 1_000_009, ["n2"])


def test_recover_command_finishes_interrupted_last_step(
    stopped: StoppedNodes, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    stopped.begin("n2", log(9))

    def interrupt(directory: Path, suffix: str) -> None:
        raise Stopped

    monkeypatch.setattr(directories, "rename_into_place", interrupt)
    with pytest.raises(Stopped):
        carried_out(stopped)
    monkeypatch.undo()
    assert not stopped.data("n2").exists()
    command.recover(stopped.config, node=None, typed=None, dry_run=True, as_json=False)
    assert not stopped.data("n2").exists()
    command.recover(stopped.config, node=None, typed=None, dry_run=False, as_json=False)
    assert capsys.readouterr().out.splitlines() == [
        "the recovery of n2 was interrupted at its last step; without --dry-run this command finishes it",
        f"finished the recovery of n2, which was interrupted; start it with: zraft node run --config {stopped.file}",
    ]
    with survivors(stopped) as found:
        assert [each.last.index for each in found] == [1_000_009]


@pytest.mark.parametrize("made", ["empty", "with a log"])
def test_blank_node_does_not_block_interrupted_recovery(
    stopped: StoppedNodes, made: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the only node of its configuration, it would found a cluster without the data."""
    stopped.file.write_text(
        f'cluster: {{id: "{CLUSTER}"}}\nnodes:\n  - {{id: n2, peer: ipc://2.p, client: ipc://2.c, events: ipc://2.e}}\n'
        "storage: {directory: data, segment_bytes: 65536}\n"
    )
    stopped.begin("n2", log(9))

    def interrupt(directory: Path, suffix: str) -> None:
        raise Stopped

    with monkeypatch.context() as patched:
        patched.setattr(directories, "rename_into_place", interrupt)
        with pytest.raises(Stopped):
            carried_out(stopped)
    assert stopped.config.initial_voters == ("n2",)
    with pytest.raises(StorageError, match=r"n2.recovering .* finish that: zraft cluster recover; remove"):
        open_storage(stopped.config, "n2")
    if made == "empty":
        stopped.data("n2").mkdir()
    else:
        fs = OsFileSystem(stopped.data("n2"))
        Storage.open(
            fs, cluster_id=int(CLUSTER, 16), node="n2", segment_bytes=1 << 16, new_disk_id=lambda: "e" * 32
        ).close()
        with pytest.raises(ConfigError, match="n2 is running"):
            recover.finish(stopped.config, ["n2"])
        fs.close()
    command.recover(stopped.config, node=None, typed=None, dry_run=False, as_json=False)
    with survivors(stopped) as found:
        assert [each.last.index for each in found] == [1_000_009]
    open_storage(stopped.config, "n2").close()


def test_undone_recovery_is_not_finished(stopped: StoppedNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    """The lost nodes have returned. If n2 loses its data later, the directory of the old recovery must not be used."""
    stopped.begin("n2", log(9))
    before = stopped.file.read_text()

    def interrupt(directory: Path) -> Path:
        raise Stopped

    with monkeypatch.context() as patched:
        patched.setattr(directories, "set_aside", interrupt)
        with pytest.raises(Stopped):
            carried_out(stopped)
    stopped.file.write_text(before)
    stopped.begin("n1", log(12))
    stopped.begin("n3", log(12))
    directories.set_aside(stopped.data("n2"))
    with pytest.raises(InvalidRequest, match="the quorum is not lost"):
        command.recover(stopped.config, node=None, typed=None, dry_run=False, as_json=False)


def test_plan_refuses_log_without_voters(stopped: StoppedNodes) -> None:
    """As with a node that waits to join, if the configuration names no other node."""
    stopped.file.write_text(stopped.file.read_text().replace("e}", "e, join: true}"))
    fs = OsFileSystem(stopped.data("n2"))
    Storage.open(
        fs, cluster_id=int(CLUSTER, 16), node="n2", segment_bytes=1 << 16, new_disk_id=lambda: "e" * 32
    ).close()
    fs.close()
    with pytest.raises(NotFound, match="the logs here are empty and name no voters"):
        planned(stopped)


def test_incomplete_directory_is_not_put_in_place(stopped: StoppedNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    """The command is killed while it writes the new directory, and the user moves the old one away."""
    stopped.begin("n2", log(9))
    monkeypatch.setattr(directories.shutil, "rmtree", lambda *given, **named: None)  # As after SIGKILL.
    monkeypatch.setattr(Storage, "write", lambda *given: (_ for _ in ()).throw(Stopped))
    with pytest.raises(Stopped):
        carried_out(stopped)
    monkeypatch.undo()
    assert stopped.data("n2.recovering").exists()
    stopped.data("n2").rename(stopped.path / "moved")
    assert recover.interrupted(stopped.config) == []
    with pytest.raises(NotFound):
        command.recover(stopped.config, node=None, typed=CLUSTER, dry_run=False, as_json=False)
    (stopped.path / "moved").rename(stopped.data("n2"))
    assert carried_out(stopped).snapshot.last.index == 1_000_009


# -- generations -------------------------------------------------------------------------------------------------------


def mark_of(stopped: StoppedNodes, node: str) -> Mark:
    return Mark.decode((stopped.data(node) / generation_file.NAME).read_bytes())


def test_recovery_records_former_members_with_addresses_and_disks(stopped: StoppedNodes) -> None:
    expected = {(each.id, each.peer, disk_id(each.id)) for each in stopped.config.nodes}
    stopped.begin("n2", log(9))
    carried_out(stopped)
    assert {(each.node, each.endpoints.peer, each.disk_id) for each in mark_of(stopped, "n2").former} == expected


@pytest.mark.parametrize("why", [{"stays_out_for": ("n1",)}, {"rival": Generation(5_000_000, 7)}])
def test_superseded_node_is_recovered_above_its_rival_though_it_has_a_quorum(stopped: StoppedNodes, why: dict) -> None:
    stopped.begin("n2", log(9))
    carried_out(stopped)
    with pytest.raises(InvalidRequest, match="the quorum is not lost"):
        planned(stopped)
    first = msgspec.structs.replace(mark_of(stopped, "n2"), **why)
    (stopped.data("n2") / generation_file.NAME).write_bytes(first.encode())
    carried_out(stopped)
    second = mark_of(stopped, "n2")
    assert second.generation.time_us >= max(first.generation, first.rival).time_us + 1_000_000
    assert {*first.former} < {*second.former} and not second.is_superseded


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff\xfe", b'{"generation": [1'])
def test_damaged_generation_file_stops_the_node_and_allows_a_recovery(
    stopped: StoppedNodes, content: bytes, capsys
) -> None:
    stopped.begin("n2", log(9))
    carried_out(stopped)
    (stopped.data("n2") / generation_file.NAME).write_bytes(content)
    with pytest.raises(StorageError, match="generation.json: damaged"):
        read_mark(stopped.config, "n2")
    command.recover(stopped.config, node=None, typed=CLUSTER, dry_run=False, as_json=False)
    said = capsys.readouterr()
    assert "generation.json of n2 is damaged" in said.out and "the clock of this host is behind" in said.err
    assert read_mark(stopped.config, "n2").generation.time_us == 2_000_009
