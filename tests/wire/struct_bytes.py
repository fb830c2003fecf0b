"""Messages built by hand: bodies that no encoder creates, with a valid checksum."""

from struct import pack
from typing import Any
from zlib import crc32

import msgspec

from tests.wire.shapes import CLUSTER_ID, KINDS
from zraft.wire.requests import Commands

_CODES = {kind: code for code, kind in KINDS.items()}


def seal(code: int, body: bytes, *more: bytes, source: bytes = b"n2") -> list[bytes]:
    """Return the frames of a message of kind `code` with this body."""
    head = pack("!2sBBQQ", b"zR", 1, code, CLUSTER_ID, 7)
    return [head + pack("!I", crc32(b"".join([head, source, body, *more]))) + source, body, *more]


def reseal(kind: type[msgspec.Struct], fields: list[Any]) -> list[bytes]:
    """Return the frames of a message with these fields."""
    more = [b"batch"] if kind is Commands else []
    return seal(_CODES[kind], msgspec.msgpack.encode(fields), *more)


def recheck(frames: list[bytes]) -> list[bytes]:
    """Return `frames` with a correct checksum; unchanged if the first one is too short to contain it."""
    if not frames or len(frames[0]) < 24:
        return frames
    head, source = frames[0][:20], frames[0][24:]
    return [head + pack("!I", crc32(b"".join([head, source, *frames[1:]]))) + source, *frames[1:]]
