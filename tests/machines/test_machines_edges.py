"""Rare paths of the built-in machines, each in a short example."""

import pytest

from tests.machines.kv_rig import Log
from zraft.errors import StorageError
from zraft.machines import snapshot_format
from zraft.machines.feature_level import EXACT_DEADLINES
from zraft.machines.history import commands as history
from zraft.machines.history.store import History
from zraft.machines.kv import commands, confinement
from zraft.machines.kv.commands import Delete, Expiring, Grant, Put, Range, Remove, Transaction, User, Write
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.work import finish
from zraft.raft.types import Ballot, Cause


def results_of(log, *operations):
    (answer,) = log.send(Transaction([], list(operations), []))
    return commands.decode_transaction(answer[1:]).results


def test_transaction_returns_the_previous_entries_if_asked():
    log = Log()
    log.send(Put(b"a", b"1"), Put(b"b", b"2"))
    written, removed = results_of(log, Write(b"a", b"3", previous=True), Remove(b"b", previous=True))
    assert (written.previous.value, [each.value for each in removed.previous]) == (b"1", [b"2"])


@pytest.mark.parametrize("end", [None, b"z"])
def test_transaction_reads_an_old_revision(end):
    log = Log()
    log.send(Put(b"a", b"old"), Put(b"a", b"new"))
    (read,) = results_of(log, Range(b"a", end, revision=log.store.revision - 1))
    assert [each.value for each in read.found.entries] == [b"old"]


def test_command_removes_only_the_expired_keys_that_it_would_see():
    def apply(command, time_ms):
        return store.apply(commands.encode(command), Applied(1, 1, time_ms, 1, "n1", None, EXACT_DEADLINES))

    store = KeyValueStore()
    store.raise_level(EXACT_DEADLINES, Applied(1, 1, 0, 0, "n1", None))
    apply(Expiring(5, Put(b"a", b"1")), 0)
    apply(Grant(1, 60), 10)
    assert b"a" in store.space.entries
    assert not commands.decode_deleted(apply(Delete(b"a"), 10)).existed


def test_user_with_a_prefix_may_ask_for_the_revision():
    assert finish(confinement.check(commands.REVISION, None, User("ann", (b"ann/",)), {})) is None


@pytest.mark.parametrize(("term", "found"), [(2, [2]), (3, [])])
def test_history_answers_for_one_term(term, found):
    machine = History()
    for each in (2, 4):
        ballot = Ballot("n1", ("n1",), (), ("n1",), Cause.TIMEOUT, 3, 0)
        machine.leader_elected(ballot, Applied(each, each, 0, 0, "n1", None))
    page = history.decode_elections(machine.query(history.encode(history.Elections(term=term))))
    assert [each.term for each in page.elections] == found


def test_restore_fails_if_a_built_in_machine_leaves_a_chunk_unread(monkeypatch):
    chunks = list(Log().machines.snapshot())
    monkeypatch.setattr(snapshot_format, "restore_machine", lambda *arguments: None)
    with pytest.raises(StorageError, match="left a part of its snapshot unread"):
        Log().machines.restore(chunks)
