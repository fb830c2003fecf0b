"""Decoding to a type that is prepared at its first use, so that unused types do not slow the start.

msgspec prepares a Struct type at its first use, and lets other threads see the result before it is complete. A thread
that decodes then crashes the interpreter. So code that may run in several threads decodes with these functions.
"""

import functools
import os
import threading
from collections.abc import Callable
from typing import Any, overload

import msgspec

_preparing = threading.RLock()
# Hold the lock during a fork, so that the child never inherits it from another thread.
os.register_at_fork(before=_preparing.acquire, after_in_parent=_preparing.release, after_in_child=_preparing.release)
_decoders: dict[object, msgspec.msgpack.Decoder[Any]] = {}


def _prepared(annotation: Any) -> msgspec.msgpack.Decoder[Any]:
    """Return the decoder for a type. Creating it makes msgspec prepare the type, so that happens under the lock."""
    if annotation not in _decoders:
        with _preparing:
            _decoders[annotation] = msgspec.msgpack.Decoder(annotation)
    return _decoders[annotation]


def convert[Decoded](value: object, kind: type[Decoded]) -> Decoded:
    """Return `msgspec.convert` of a value."""
    _prepared(kind)
    return msgspec.convert(value, kind)


def from_json[Decoded](data: bytes, kind: type[Decoded]) -> Decoded:
    """Decode JSON to a type."""
    _prepared(kind)
    return msgspec.json.decode(data, type=kind)


@overload
def lazy_decoder[Decoded](annotation: type[Decoded]) -> Callable[[Any], Decoded]: ...
@overload
def lazy_decoder(annotation: Any) -> Callable[[Any], Any]: ...
def lazy_decoder(annotation: Any) -> Callable[[Any], Any]:
    """Return a function that decodes MessagePack to a type."""
    decoder = functools.cache(lambda: _prepared(annotation))
    return lambda data: decoder().decode(data)
