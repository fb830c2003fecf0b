"""Decoders that are made at their first use, so that an unused state machine does not slow the start."""

import functools
from collections.abc import Callable
from typing import Any, TypeVar, overload

import msgspec

Decoded = TypeVar("Decoded")


@overload
def lazy_decoder(annotation: type[Decoded]) -> Callable[[Any], Decoded]: ...
@overload
def lazy_decoder(annotation: Any) -> Callable[[Any], Any]: ...
def lazy_decoder(annotation: Any) -> Callable[[Any], Any]:
    """Return a function that decodes MessagePack to a type."""
    decoder = functools.cache(lambda: msgspec.msgpack.Decoder(annotation))
    return lambda data: decoder().decode(data)
