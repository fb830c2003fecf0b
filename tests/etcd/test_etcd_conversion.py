"""Results of the store as etcd's messages, and those as JSON, without a cluster."""

import asyncio
import json
from unittest.mock import Mock

import pytest
from google.protobuf import json_format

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
        pb.RangeResponse(header=pb.ResponseHeader(revision=1), kvs=[pb.KeyValue(**FIELDS)] * 5_000, count=5_000),
        pb.LeaseTimeToLiveResponse(ID=1, keys=[b"%20d" % number for number in range(4_200)]),
    ],
    ids=["messages", "scalars"],
)
def test_pieces_of_a_long_message_add_up_to_its_json(message) -> None:
    pieces = list(json_text.pieces_of(message))
    assert len(pieces) > 1
    assert "".join(pieces) == json_text.text_of(message)


def filled(message, depth=0):
    """Give each field a value, and each list two items. A field of a new type has no sample, and fails."""
    for field in message.DESCRIPTOR.fields:
        present = getattr(message, field.name)
        if field.message_type is not None:
            if depth < 4:
                for each in (present.add(), present.add()) if hasattr(present, "add") else (present,):
                    filled(each, depth + 1)
            continue
        samples = {
            field.TYPE_INT64: [-(2**62), 0],
            field.TYPE_UINT64: [2**64 - 1, 0],
            field.TYPE_UINT32: [7, 0],
            field.TYPE_BOOL: [True, False],
            field.TYPE_BYTES: [b"\xfb\xff", b""],
            field.TYPE_STRING: ['é"\n', ""],
            field.TYPE_ENUM: [1, 99],
        }[field.type]
        if hasattr(present, "extend"):
            present.extend(samples)
        else:
            setattr(message, field.name, samples[0])
    return message


@pytest.mark.parametrize("name", pb.DESCRIPTOR.message_types_by_name)
def test_json_is_that_of_protobuf(name) -> None:
    for message in (getattr(pb, name)(), filled(getattr(pb, name)())):
        expected = json_format.MessageToDict(message, preserving_proto_field_name=True)
        assert json_text.text_of(message) == json.dumps(expected, separators=(",", ":"), ensure_ascii=False)


def test_member_follows_the_leader_and_its_term_never_goes_back() -> None:
    backend = Mock(node=None, config=Mock(cluster_id=1, nodes=[Mock(id="n1")]), store=Mock(header=None))
    member = Member(backend, Settings())
    member.meet("n2", 5)
    member.meet("n3", 4)
    assert (member.node, member.header().raft_term) == ("n3", 5)
