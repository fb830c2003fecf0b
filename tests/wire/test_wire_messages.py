"""Every message survives encoding and decoding, also between an older and a newer version."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.wire.shapes import CLUSTER_ID, CODEC, KINDS, frames, messages, of
from tests.wire.struct_bytes import reseal
from zraft.errors import ProtocolError
from zraft.raft.messages import Heartbeat, Message, PreVote
from zraft.raft.types import EntryId
from zraft.wire.codec import PEER_KINDS, REPLY_KINDS, REQUEST_KINDS, Codec
from zraft.wire.comparison import Inquiry, Report
from zraft.wire.counters import Counters, ProcessUse
from zraft.wire.generations import ORIGINAL, Presence
from zraft.wire.moves import AddressAnswer, AddressClaim
from zraft.wire.requests import (
    BATCH_BYTES_MAX,
    CALLS_MAX,
    Batch,
    Commands,
    Hello,
    Queries,
    Request,
    SessionChange,
    StatusRequest,
    TransferRequest,
)
from zraft.wire.script_lease import Notice

pytestmark = pytest.mark.long

SHAPE_EXAMPLES = 30
"""Examples of each kind, for tests about which fields there are, not about their values."""
NAMES = st.text(min_size=1, max_size=64).filter(lambda name: len(name.encode()) <= 64)


@given(message=messages, batch=st.binary(max_size=100), source=NAMES, boot_id=st.integers(0, (1 << 64) - 1))
def test_message_survives_encoding(message: Any, batch: bytes, source: str, boot_id: int) -> None:
    third = batch if isinstance(message, Commands) else None
    received = CODEC.decode(Codec(CLUSTER_ID, source, boot_id).encode(message, third), KINDS)
    assert msgspec.structs.astuple(received) == (source, boot_id, message, third, ORIGINAL)
    assert type(received.message) is type(message)


@given(frames=frames())
def test_codec_of_the_sender_has_its_cluster_id(frames: list[bytes]) -> None:
    own = Codec(CLUSTER_ID, "n1", 1)
    assert own.of_sender(frames) is own
    assert Codec(CLUSTER_ID + 1, "n1", 1).of_sender(frames).cluster_id == CLUSTER_ID


@given(junk=st.lists(st.binary(max_size=19), max_size=3))
def test_short_header_names_no_other_cluster(junk: list[bytes]) -> None:
    own = Codec(CLUSTER_ID, "n1", 1)
    assert own.of_sender(junk) is own


def test_every_message_has_its_own_kind() -> None:
    assert set(PEER_KINDS.values()) == {
        *Message.__args__,
        Notice,
        Inquiry,
        Report,
        AddressClaim,
        AddressAnswer,
        Presence,
    }
    assert set(REQUEST_KINDS.values()) == set(Request.__args__)
    assert len(PEER_KINDS) + len(REQUEST_KINDS) + len(REPLY_KINDS) == len(set(KINDS.values()))


def test_layout_on_the_wire_is_unchanged() -> None:
    """Nodes of different versions exchange messages: any change here, but for a field at the end, needs a new protocol version."""
    head, body = Codec(0x0102030405060708, "n1", 0x1112131415161718).encode(Heartbeat(3, 2, 1))
    assert head.hex(" ") == "7a 52 01 07 01 02 03 04 05 06 07 08 11 12 13 14 15 16 17 18 a3 e1 2f 3a 6e 31"
    assert body.hex(" ") == "9d 03 02 01 c0 00 c0 a0 c2 c0 c2 c0 c0 00"


@pytest.mark.parametrize("kind", KINDS.values(), ids=lambda kind: kind.__name__)
def test_fields_of_newer_version_are_ignored(kind: type[msgspec.Struct]) -> None:
    @settings(max_examples=SHAPE_EXAMPLES)
    @given(message=of(kind), appended=st.lists(st.integers(0, 9) | st.text(max_size=3), min_size=1, max_size=3))
    def check(message: msgspec.Struct, appended: list[Any]) -> None:
        fields = msgspec.msgpack.decode(msgspec.msgpack.encode(message))
        sent = reseal(kind, fields + appended)
        assert CODEC.decode(sent, KINDS).message == message

    check()


@pytest.mark.parametrize("kind", KINDS.values(), ids=lambda kind: kind.__name__)
def test_fields_missing_in_older_version_have_defaults(
    kind: type[msgspec.Struct],
) -> None:
    fields = msgspec.structs.fields(kind)
    needed = sum(field.required for field in fields)

    @settings(max_examples=SHAPE_EXAMPLES)
    @given(message=of(kind))
    def check(message: msgspec.Struct) -> None:
        values = msgspec.msgpack.decode(msgspec.msgpack.encode(message))
        for count in range(len(fields)):
            sent = reseal(kind, values[:count])
            if count < needed:
                with pytest.raises(ProtocolError):
                    CODEC.decode(sent, KINDS)
                continue
            received = CODEC.decode(sent, KINDS).message
            for position, field in enumerate(fields):
                wanted = getattr(message, field.name) if position < count else field.default
                assert getattr(received, field.name) == wanted

    check()


@pytest.mark.parametrize("number", [-1, 1 << 63, (1 << 64) - 1])
@pytest.mark.parametrize("place", range(3))
def test_term_or_index_over_63_bits_is_refused(place: int, number: int) -> None:
    fields = [1, 1, 1]
    fields[place] = number
    with pytest.raises(ProtocolError, match="Expected `int`"):
        CODEC.decode(reseal(Heartbeat, fields), KINDS)


@pytest.mark.parametrize("last", [[-1, 0], [0, 1 << 63], [0], [0, 0, 0], [0.5, 0], ["0", 0]])
def test_invalid_entry_id_is_refused(last: list[Any]) -> None:
    with pytest.raises(ProtocolError):
        CODEC.decode(reseal(PreVote, [1, last, "d"]), KINDS)


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        (Queries, [1, "kv", [b""] * (CALLS_MAX + 1)]),
        (Queries, [1, "m" * 65, []]),
        (TransferRequest, [1, "n" * 65]),
    ],
)
def test_too_large_request_is_refused(kind: type[msgspec.Struct], fields: list[Any]) -> None:
    with pytest.raises(ProtocolError, match="of length <="):
        CODEC.decode(reseal(kind, fields), KINDS)


def test_entry_id_survives_encoding() -> None:
    received = CODEC.decode(CODEC.encode(PreVote(1, EntryId(2, 3), "d")), KINDS).message
    assert received.last.index == 3


def test_log_entries_with_unknown_fields_are_refused() -> None:
    """If two nodes understood an entry differently, their states would differ.

    So unknown fields are not ignored here.
    """
    for kind, fields in ((Batch, [1, 1, "kv", [], 0]), (SessionChange, [0, 1, 1, 0])):
        with pytest.raises(msgspec.ValidationError):
            msgspec.msgpack.decode(msgspec.msgpack.encode(fields), type=kind)


def test_counters_of_other_versions_are_understood() -> None:
    """The result of `CountersRequest` is a map, so that counters may come and go."""
    assert msgspec.convert({}, Counters) == Counters()
    newer = {"leader_changes": 3, "later": [1], "process": {"open_files": 7, "later": 1}}
    assert msgspec.convert(newer, Counters) == Counters(leader_changes=3, process=ProcessUse(open_files=7))


def test_unknown_cluster_is_accepted_only_for_hello() -> None:
    stranger = Codec(0, "client", 1)
    assert CODEC.decode(stranger.encode(Hello(1)), REQUEST_KINDS).message == Hello(1)
    with pytest.raises(ProtocolError, match="cluster"):
        CODEC.decode(stranger.encode(StatusRequest(1)), REQUEST_KINDS)


@pytest.mark.parametrize("source", ["", "x" * 65, "é" * 33])
def test_source_name_has_1_to_64_bytes(source: str) -> None:
    with pytest.raises(AssertionError, match="1 to 64 bytes"):
        Codec(1, source, 1)


def test_largest_batch_fits_into_messages() -> None:
    batch = bytes(BATCH_BYTES_MAX)
    assert CODEC.decode(CODEC.encode(Commands(1), batch), KINDS).batch == batch
