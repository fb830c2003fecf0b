"""Encodes messages to frames, and decodes them. Invalid input raises `ProtocolError` and nothing else.

Every message on every socket, except events, is ``[header, body]``, or ``[header, body, batch]`` for client commands::

    header   magic "zR" | version u8 | kind u8 | cluster u64 | boot u64 | crc u32 | source (utf-8, 1 to 64 bytes)
    body     msgpack of the kind's struct
    batch    msgpack of a `requests.Batch`; opaque until a node applies it

All integers are big-endian. The CRC-32 covers the header without the CRC itself, and then every other frame. Before
anything is decoded, these are checked: CRC, magic, version, cluster, number of frames and total size.

A recovered cluster marks messages with its generation (`generations`):

* Between nodes, the header has version 2, and ``time u64 | id u64`` of the generation before the source. A `Notice`
  proves itself and a `Presence` is meant for other generations, so these two keep version 1.
* A client that has seen a generation sends ``cluster XOR id`` as the cluster. A node of any other generation takes
  that for another cluster and answers with a refusal, so the client knows that nothing has happened.
"""

import functools
import os
import zlib
from collections.abc import Callable, Sequence
from struct import Struct
from typing import Any

import msgspec

from zraft.errors import ProtocolError
from zraft.raft import messages
from zraft.wire import comparison, moves, requests, script_lease
from zraft.wire.generations import ORIGINAL, Generation, Presence

VERSION = 1
VERSION_WITH_GENERATION = 2
FRAME_BYTES_MAX = 16 << 20
"""Maximum size of a frame, and of a whole message."""
REPLY_BYTES_MAX = 32 << 20
"""The same for a reply to a client: it may hold the largest value several times."""

PEER_KINDS: dict[int, type[msgspec.Struct]] = {
    1: messages.PreVote,
    2: messages.PreVoteResponse,
    3: messages.RequestVote,
    4: messages.RequestVoteResponse,
    5: messages.AppendEntries,
    6: messages.AppendEntriesResponse,
    7: messages.Heartbeat,
    8: messages.HeartbeatResponse,
    9: messages.TimeoutNow,
    10: messages.ReadIndex,
    11: messages.ReadIndexResponse,
    12: messages.InstallSnapshot,
    13: messages.InstallSnapshotResponse,
    14: script_lease.Notice,
    15: comparison.Inquiry,
    16: comparison.Report,
    17: moves.AddressClaim,
    18: moves.AddressAnswer,
    19: Presence,
}
"""Messages between nodes, and from guards to nodes."""
REQUEST_KINDS: dict[int, type[msgspec.Struct]] = {
    32: requests.Hello,
    33: requests.OpenSession,
    34: requests.CloseSession,
    35: requests.Commands,
    36: requests.Queries,
    37: requests.StatusRequest,
    38: requests.TransferRequest,
    39: requests.RecentEvents,
    40: requests.PastEvents,
    41: requests.MembersRequest,
    42: requests.MembershipChange,
    43: requests.LinkFaults,
    44: requests.BackupRequest,
    45: requests.HooksPause,
    46: requests.CountersRequest,
    47: requests.VerifyRequest,
    53: requests.JoinRequest,
    54: requests.DrainRequest,
    55: requests.HooksRestart,
    56: requests.JobStopRequest,
    57: requests.JobStopQuery,
    58: requests.AssumeStopped,
    59: requests.CleanUp,
    60: requests.JobReload,
    61: requests.QuorumEnds,
}
REPLY_KINDS: dict[int, type[msgspec.Struct]] = {64: requests.Reply}

_MAGIC = b"zR"
_PREFIX = Struct("!2sBBQQ")
"""The header before the CRC: magic, version, kind, cluster and boot id."""
_CRC = Struct("!I")
_GENERATION = Struct("!QQ")
_SOURCE_AT = _PREFIX.size + _CRC.size
SOURCE_BYTES_MAX = 64
_HEADERS_MAX = 4_096
"""Maximum number of cached headers; each client needs about four."""
_HELLO = 32
"""The kind of `requests.Hello`."""
BETWEEN_GENERATIONS = (script_lease.Notice, Presence)
"""The messages between nodes that name no generation in their header."""
_ANY_CLUSTER = 0
_CODES = {struct: code for kinds in (PEER_KINDS, REQUEST_KINDS, REPLY_KINDS) for code, struct in kinds.items()}
_decoder_of: Callable[[Any], Any] = functools.cache(msgspec.msgpack.Decoder)
"""Each decoder is made for its first message: a guard needs none, and a client one."""
encode_body = msgspec.msgpack.Encoder().encode


class Received(msgspec.Struct, frozen=True, gc=False):
    """A valid message."""

    source: str
    """The sender's name: a node's name, or one that the client chose."""
    boot_id: int
    """Identifies the run of the sender's process."""
    message: Any
    """An instance of one of the requested kinds."""
    batch: bytes | None
    """The third frame; only for commands."""
    generation: Generation = ORIGINAL
    """The generation that the header names."""


class _Header(msgspec.Struct, frozen=True, gc=False):
    """The content of a valid header."""

    source: str
    boot_id: int
    kind: int
    crc: int
    """The checksum of the header alone, to be continued with the other frames."""
    generation: Generation


def new_boot_id() -> int:
    """Return a random number that stands for this process in its messages."""
    return int.from_bytes(os.urandom(8))


def cluster_of(frames: Sequence[bytes]) -> int | None:
    """Return the cluster that a message names, without checking it; None if it is too short."""
    if not frames or len(frames[0]) < _PREFIX.size:
        return None
    _magic, _version, _kind, cluster_id, _boot_id = _PREFIX.unpack_from(frames[0])
    return int(cluster_id)


class Codec:
    """Encodes and decodes messages for one sender in one cluster.

    `cluster_id` and `boot_id` have 64 bits. A client that does not know the cluster yet uses 0, which is accepted only
    for `Hello`. `source` names the sender in 1 to 64 bytes of UTF-8. `generation` is a node's own, or the newest that a
    client has seen.
    """

    def __init__(self, cluster_id: int, source: str, boot_id: int, generation: Generation = ORIGINAL) -> None:
        name = source.encode()
        assert 1 <= len(name) <= SOURCE_BYTES_MAX, f"a source name has 1 to 64 bytes: {source!r}"
        self.cluster_id = cluster_id
        self.generation = generation
        self._source = name
        self._heads = {code: self._head(code, boot_id) for code in _CODES.values()}
        """For each kind: the header before and after its CRC, and the checksum of both."""
        self._headers: dict[tuple[bytes, bytes], _Header] = {}
        """Valid headers, without their checksums. A sender always uses the same ones."""

    def _head(self, code: int, boot_id: int) -> tuple[bytes, bytes, int]:
        """Return the item of `_heads` for one kind of message."""
        version = VERSION
        cluster = self.cluster_id
        tail = self._source
        if code in REQUEST_KINDS:
            cluster ^= self.generation.id
        elif self.generation != ORIGINAL and code in PEER_KINDS and PEER_KINDS[code] not in BETWEEN_GENERATIONS:
            version = VERSION_WITH_GENERATION
            tail = _GENERATION.pack(*self.generation) + tail
        head = _PREFIX.pack(_MAGIC, version, code, cluster, boot_id)
        return head, tail, zlib.crc32(tail, zlib.crc32(head))

    def is_presence_of_stranger(self, frames: Sequence[bytes]) -> bool:
        """Return whether these frames are an intact `Presence` of another cluster."""
        if cluster_of(frames) in (None, self.cluster_id):
            return False
        _magic, _version, kind, _cluster_id, _boot_id = _PREFIX.unpack_from(frames[0])
        if kind != _CODES[Presence]:
            return False
        try:
            self.of_sender(frames).decode(frames, PEER_KINDS)
        except ProtocolError:
            return False
        return True

    def of_sender(self, frames: Sequence[bytes]) -> Codec:
        """Return a codec for the cluster that `frames` come from; `self` if that is this cluster."""
        cluster_id = cluster_of(frames)
        if cluster_id is None or cluster_id == self.cluster_id:
            return self
        return Codec(cluster_id, self._source.decode(), 0)

    def encode(self, message: msgspec.Struct, batch: bytes | None = None) -> list[bytes]:
        """Return the frames of `message`; `batch` is the encoded third frame of `Commands`."""
        return self.frame(type(message), encode_body(message), batch)

    def frame(self, kind: type[msgspec.Struct], body: bytes, batch: bytes | None = None) -> list[bytes]:
        """Return the frames of a message that `encode_body` has encoded already."""
        head, tail, crc = self._heads[_CODES[kind]]
        crc = zlib.crc32(body, crc)
        if batch is None:
            return [head + _CRC.pack(crc) + tail, body]
        return [head + _CRC.pack(zlib.crc32(batch, crc)) + tail, body, batch]

    def decode(self, frames: Sequence[bytes], kinds: dict[int, type[msgspec.Struct]]) -> Received:
        """Check and decode `frames`; the message must be one of `kinds`.

        Raises
        ------
        ProtocolError
            The message is invalid; the text says why.
        """
        if not 2 <= len(frames) <= 3:  # noqa: PLR2004
            raise ProtocolError(f"{len(frames)} frames instead of 2 or 3")
        bytes_max = REPLY_BYTES_MAX if kinds is REPLY_KINDS else FRAME_BYTES_MAX
        if sum(map(len, frames)) > bytes_max:
            raise ProtocolError(f"message over {bytes_max >> 20} MiB")
        header_frame = frames[0]
        parts = (header_frame[: _PREFIX.size], header_frame[_SOURCE_AT:])
        cached_header = self._headers.get(parts)
        header = cached_header or self._read_header(*parts)
        kind = kinds.get(header.kind)
        if kind is None:
            raise ProtocolError(f"kind {header.kind} is not allowed on this socket")
        batch = frames[2] if len(frames) == 3 else None  # noqa: PLR2004
        # `Commands` must have a third frame, and no other kind may have one.
        if (batch is not None) != (kind is requests.Commands):
            raise ProtocolError(f"kind {header.kind} cannot have {len(frames)} frames")
        crc = zlib.crc32(frames[1], header.crc)
        if batch is not None:
            crc = zlib.crc32(batch, crc)
        if crc != _CRC.unpack_from(header_frame, _PREFIX.size)[0]:
            raise ProtocolError("checksum does not match")
        if cached_header is None:  # Remembered only after the checksum was correct.
            if len(self._headers) >= _HEADERS_MAX:
                self._headers.clear()
            self._headers[parts] = header
        try:
            message = _decoder_of(kind).decode(frames[1])
        except (msgspec.MsgspecError, UnicodeDecodeError, ValueError, RecursionError) as error:
            raise ProtocolError(f"kind {header.kind}: {error}") from error
        return Received(header.source, header.boot_id, message, batch, header.generation)

    def _read_header(self, prefix: bytes, tail: bytes) -> _Header:
        """Check and decode a header, given as its parts before and after the CRC."""
        has_generation = prefix.startswith(_MAGIC + bytes([VERSION_WITH_GENERATION])) and len(tail) > _GENERATION.size
        source = tail[_GENERATION.size :] if has_generation else tail
        if len(prefix) != _PREFIX.size or not 1 <= len(source) <= SOURCE_BYTES_MAX:
            raise ProtocolError(f"invalid header: {len(prefix)} bytes, and {len(source)} bytes of source")
        magic, version, kind, cluster, boot_id = _PREFIX.unpack(prefix)
        if magic != _MAGIC or not (version == VERSION or (has_generation and kind in PEER_KINDS)):
            raise ProtocolError(
                f"magic {magic!r}, version {version}: the sender is not zraft, or is another version of it"
            )
        is_for_generation = kind in REQUEST_KINDS and cluster == self.cluster_id ^ self.generation.id
        if cluster != self.cluster_id and not is_for_generation and not (kind == _HELLO and cluster == _ANY_CLUSTER):
            raise ProtocolError(f"message of cluster {cluster:016x}; this is cluster {self.cluster_id:016x}")
        try:
            name = source.decode()
        except UnicodeDecodeError as error:
            raise ProtocolError(f"source is not UTF-8: {error}") from error
        generation = Generation(*_GENERATION.unpack_from(tail)) if has_generation else ORIGINAL
        return _Header(name, boot_id, kind, zlib.crc32(tail, zlib.crc32(prefix)), generation)
