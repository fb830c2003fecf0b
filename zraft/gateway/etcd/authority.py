"""Replaces an invalid ``:authority`` before libnghttp2 sees it, which would reset the stream.

The gateway never reads that header.

Some of etcd's own clients send such a value, and etcd takes it: etcdctl 3.4 sends ``http://host:port`` for the service
Maintenance, and the Go client 3.5.0 sends ``#initially=[host:port]`` with every call.

A client of gRPC has one authority for a connection. So the first request decides, and other connections pay
nothing after it.
"""

import re
from functools import lru_cache
from struct import Struct

import hpack

HEADERS_BYTES_MAX = 8 << 10
"""The size of the headers of a request that is rewritten. They then fit into one frame."""
_FRAME = Struct(">BHBB4s")
"""The head of a frame: its length in two parts, its type, flags and stream. See RFC 9113, section 4.1."""
_FRAME_BYTES_MAX = 16 << 10
_HEADERS = 0x1
_END_STREAM = 0x1
_END_HEADERS = 0x4
_VALID = re.compile(rb"[A-Za-z0-9.:_\[\]-]+")


class AuthorityFilter:
    """Filters the bytes of one connection. Its frames begin after the first `preface_bytes`.

    Attributes
    ----------
    is_needless : bool
        Whether the filter has switched itself off, so that all further bytes go to libnghttp2 unchanged.
    """

    def __init__(self, preface_bytes: int) -> None:
        self.is_needless = False
        self._is_rewriting = False
        """Whether a request has been rewritten. From then on, all requests must be."""
        self._held = bytearray()
        """The bytes that have arrived, and were not passed on yet."""
        self._passing = preface_bytes
        """How many of the next bytes belong to a frame that stays as it is."""
        self._decoder = hpack.Decoder(HEADERS_BYTES_MAX)
        self._encoder = hpack.Encoder()

    def filtered(self, data: bytes) -> bytes:
        """Return the bytes to pass to libnghttp2; raise `ValueError` if the connection cannot go on."""
        held = self._held
        passed = bytearray()
        held += data
        while held and not self.is_needless:
            if self._passing:
                size = min(self._passing, len(held))
                passed += held[:size]
                self._passing -= size
            else:
                size = self._take_frame(passed)
                if not size and not self._passing:  # The frame is incomplete, or the filter has switched itself off.
                    break
            del held[:size]
        return bytes(passed + held if self.is_needless else passed)

    def _take_frame(self, passed: bytearray) -> int:
        """Examine the next frame. If it is rewritten, append the new one to `passed`, and return the old one's size.

        Otherwise return 0: the frame is incomplete, or is to be passed on unchanged.
        """
        if len(self._held) < _FRAME.size:
            return 0
        length_high, length_low, kind, flags, stream = _FRAME.unpack_from(self._held)
        end: int = _FRAME.size + (length_high << 16 | length_low)
        if kind != _HEADERS:
            self._passing = end
            return 0
        # Only plain headers in one frame can be rewritten: no padding, no priority, and no continuation.
        if flags & ~_END_STREAM != _END_HEADERS or end > _FRAME.size + _FRAME_BYTES_MAX:
            return self._give_up()
        return 0 if len(self._held) < end else self._rewrite(passed, end, flags, stream)

    def _rewrite(self, passed: bytearray, end: int, flags: int, stream: bytes) -> int:
        """Append the held frame of headers to `passed`, with a valid authority; return the old frame's size.

        If the first request is valid as it is, switch the filter off and return 0.
        """
        given = bytes(self._held[_FRAME.size : end])
        try:
            if not self._is_rewriting and _is_valid(given):
                return self._give_up()
            headers = [*self._decoder.decode(given, raw=True)]
        except hpack.HPACKError:
            return self._give_up()
        repaired = [
            (name, b"etcd" if name == b":authority" and not _VALID.fullmatch(value) else value)
            for name, value in headers
        ]
        # libnghttp2 now lacks the client's HPACK table, so all later requests must be encoded again too.
        block = self._encoder.encode(repaired, huffman=False)
        self._is_rewriting = True
        passed += _FRAME.pack(0, len(block), _HEADERS, flags, stream) + block
        return end

    def _give_up(self) -> int:
        """Switch the filter off. That is impossible once a request has been rewritten."""
        if self._is_rewriting:
            raise ValueError("headers that cannot be rewritten")
        self.is_needless = True
        return 0


@lru_cache(maxsize=32)
def _is_valid(block: bytes) -> bool:
    """Return whether the first headers of a connection have a valid authority; raise `hpack.HPACKError` if malformed.

    Decoding is slow, and a client that connects for each call tends to begin with the same bytes.
    """
    headers = hpack.Decoder(HEADERS_BYTES_MAX).decode(block, raw=True)
    return all(_VALID.fullmatch(value) for name, value in headers if name == b":authority")
