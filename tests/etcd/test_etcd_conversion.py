"""Results of the store as etcd's messages, and those as JSON, without a cluster."""

import asyncio
from unittest.mock import Mock

import pytest

from zraft.gateway.etcd import json_text, kv
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.fields import entry_of
from zraft.gateway.etcd.member import Member
from zraft.gateway.settings import Settings
from zraft.machines.kv.commands import Found, KeyValue, Read, Removed, TransactionResult

FIELDS = {"key": b"k", "value": b"v", "create_revision": 2, "mod_revision": 5, "version": 3, "lease": 7}


def test_entry_keeps_all_its_fields() -> None:
    assert entry_of(KeyValue(**FIELDS)) == pb.KeyValue(**FIELDS)


def test_transaction_answers_a_range_and_a_delete() -> None:
    found = Found(revision=8, entries=[KeyValue(**FIELDS)], count=4, more=True, next=None, term=1)
    results = [Read(found), Removed(revision=9, count=6, previous=[])]
    answer = pb.TxnResponse()
    asyncio.run(kv._fill_transaction(answer, TransactionResult(succeeded=True, revision=9, term=1, results=results)))
    read = answer.responses[0].response_range
    removed = answer.responses[1].response_delete_range
    assert (read.header.revision, read.count, read.more, len(read.kvs)) == (8, 4, True, 1)
    assert (removed.header.revision, removed.deleted) == (9, 6)


@pytest.mark.parametrize(
    "message",
    [
        pb.RangeResponse(header=pb.ResponseHeader(revision=1), kvs=[pb.KeyValue(**FIELDS)] * 2_000, count=2_000),
        pb.LeaseTimeToLiveResponse(ID=1, keys=[b"%20d" % number for number in range(1_200)]),
    ],
    ids=["messages", "scalars"],
)
def test_pieces_of_a_long_message_add_up_to_its_json(message) -> None:
    pieces = list(json_text.pieces_of(message))
    assert len(pieces) > 1
    assert "".join(pieces) == json_text.text_of(message)


def test_member_follows_the_leader_and_its_term_never_goes_back() -> None:
    backend = Mock(node=None, config=Mock(cluster_id=1, nodes=[Mock(id="n1")]), store=Mock(header=None))
    member = Member(backend, Settings())
    member.meet("n2", 5)
    member.meet("n3", 4)
    assert (member.node, member.header().raft_term) == ("n3", 5)
