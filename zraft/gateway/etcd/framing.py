"""What gRPC adds to HTTP/2: a length before each message, compression, a deadline, and a status at the end.

As in https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
"""

import re
import zlib
from collections.abc import Sequence
from struct import Struct
from urllib.parse import quote

from zraft.gateway.etcd.failures import Code, Failure, too_many
from zraft.gateway.etcd.http2 import Headers, Overflow, Stream

SILENCE_S = 30.0
"""How long a client may send nothing while the gateway waits for a required or partly received message."""
_PREFIX = Struct(">BI")
"""Whether a message is compressed, and its length."""
_WINDOWS = {b"gzip": 16 + zlib.MAX_WBITS, b"deflate": zlib.MAX_WBITS}
"""zlib's ``wbits`` for each supported compression."""
_TYPE = re.compile(rb"application/grpc(\+proto)?(;.*)?")
_TIMEOUT = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNITS = {b"H": 3_600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_HEAD = (
    (b":status", b"200"),
    (b"content-type", b"application/grpc"),
    (b"grpc-accept-encoding", b"identity,deflate,gzip"),
)
_OK = ((b"grpc-status", b"0"),)
_UNQUOTED = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) != "%")
_MESSAGE_MAX = 1_000
"""The text of a status is cut to this many characters, because clients refuse long headers."""


def refusal_of(headers: dict[bytes, bytes]) -> Headers | None:
    """Return the answer to a request of HTTP/2 that is no call of gRPC; None for a call."""
    if headers.get(b":method") != b"POST":
        code = b"405"
        reason = "zraft: HTTP/2 serves only gRPC, whose method is POST; use HTTP/1.1"
    elif (kind := headers.get(b"content-type", b"")) != b"application/grpc" and not _TYPE.fullmatch(kind):
        code = b"415"
        reason = "zraft: HTTP/2 serves only the content type application/grpc; use HTTP/1.1"
    else:
        return None
    return (b":status", code), (b"allow", b"POST"), *_status(Failure(Code.INVALID_ARGUMENT, reason))


def timeout_of(text: bytes | None) -> float | None:
    """Return the seconds of the header ``grpc-timeout``; raise a `Failure` if it is malformed."""
    if text is None:
        return None
    if (match := _TIMEOUT.fullmatch(text)) is None:
        raise Failure(Code.INTERNAL, "zraft: malformed grpc-timeout; it is up to 8 digits and a unit, such as 5S")
    return int(match[1]) * _UNITS[match[2]]


class Messages:
    """Reads the messages of one request.

    `encoding` is the header ``grpc-encoding``. `bytes_max` limits a message, also after decompression; a longer one is
    refused before it has arrived.
    """

    __slots__ = ("_bytes_max", "_encoding", "_stream")

    def __init__(self, stream: Stream, encoding: bytes, bytes_max: int) -> None:
        if encoding != b"identity" and encoding not in _WINDOWS:
            raise Failure(Code.UNIMPLEMENTED, "zraft: unknown grpc-encoding; use gzip, deflate or identity")
        self._stream = stream
        self._encoding = encoding
        self._bytes_max = bytes_max

    async def read(self, *, is_owed: bool) -> bytes | None:
        """Return the next message, or None after the last; raise a `Failure` for a bad one.

        `is_owed` says that the client must send a message. Only then does the wait for its first byte have a timeout.
        """
        stream = self._stream
        arrived = self._stream.arrived
        if not arrived and not await self._fill(1, SILENCE_S if is_owed else None):
            return None
        if len(arrived) < _PREFIX.size and not await self._fill(_PREFIX.size, SILENCE_S):
            raise _truncated()
        is_compressed, length = _PREFIX.unpack_from(arrived)
        if length > self._bytes_max:
            raise Failure(
                Code.RESOURCE_EXHAUSTED, f"grpc: received message larger than max ({length} vs. {self._bytes_max})"
            )
        end = _PREFIX.size + length
        if len(arrived) < end and not await self._fill(end, SILENCE_S):
            raise _truncated()
        message = bytes(arrived[_PREFIX.size : end])
        stream.consume(end)
        return self._unpacked(message, is_compressed) if is_compressed else message

    async def _fill(self, size: int, silence_s: float | None) -> bool:
        try:
            return await self._stream.fill(size, silence_s)
        except Overflow:
            raise too_many() from None
        except TimeoutError:
            raise Failure(Code.DEADLINE_EXCEEDED, f"zraft: nothing of the request came for {silence_s:g} s") from None

    def _unpacked(self, message: bytes, flag: int) -> bytes:
        if flag != 1 or self._encoding not in _WINDOWS:
            raise Failure(Code.INTERNAL, "zraft: a message is marked as compressed, which grpc-encoding does not say")
        unpacker = zlib.decompressobj(_WINDOWS[self._encoding])
        try:
            plain = unpacker.decompress(message, self._bytes_max + 1)
        except zlib.error as error:
            raise Failure(Code.INTERNAL, f"zraft: a message cannot be unpacked: {error}") from error
        if len(plain) > self._bytes_max:
            text = f"grpc: received message after decompression larger than max {self._bytes_max}"
            raise Failure(Code.RESOURCE_EXHAUSTED, text)
        if not unpacker.eof or unpacker.unused_data:
            raise Failure(Code.INTERNAL, "zraft: a message cannot be unpacked: it ends too early or too late")
        return plain


def _truncated() -> Failure:
    return Failure(Code.INTERNAL, "zraft: the request ends within a message")


def send(stream: Stream, parts: Sequence[bytes]) -> None:
    """Send one message, which is given in parts. Answers are never compressed."""
    stream.send(_HEAD, (_PREFIX.pack(0, sum(map(len, parts))), *parts))


def finish(stream: Stream, failure: Failure | None = None) -> None:
    """End a call with its status."""
    status = _OK if failure is None else _status(failure)
    stream.finish(status if stream.has_answered else (*_HEAD, *status))


def _status(failure: Failure) -> Headers:
    text = quote(failure.message[:_MESSAGE_MAX].strip(), _UNQUOTED, errors="replace")
    return (b"grpc-status", b"%d" % failure.code), (b"grpc-message", text.encode())
