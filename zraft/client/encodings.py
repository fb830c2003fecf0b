"""How a `DistDict` turns values into bytes, and back."""

import json
import math
from collections.abc import Callable
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import KeyValue, printable


class Encoding(NamedTuple):
    """One format of values."""

    name: str
    dump: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    scalars: tuple[type, ...]
    """The types that it has, apart from lists and dicts."""
    keys: tuple[type, ...]
    """The types of the keys of a dict."""
    advice: str
    """For a stored value that is not of this format."""

    def encode(self, value: Any) -> bytes:
        """Return the bytes of a value; raise `InvalidRequest` if it would come back as another one, or not at all."""
        try:
            data = self.dump(value)
            self._check_types(value)  # Only now, since it would not end for a list that contains itself.
        except (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError) as error:
            raise InvalidRequest(f"{self.name} cannot hold this value: {error}") from error
        return data

    def _check_types(self, value: Any) -> None:
        """Raise TypeError for what is encoded as another type, such as a set, or a number as a key of JSON."""
        left = [value]
        while left:
            each = left.pop()
            if isinstance(each, dict):
                if wrong := [key for key in each if not isinstance(key, self.keys)]:
                    raise TypeError(f"a dict has a key of type {type(wrong[0]).__name__}; convert it to a str")
                left += each.keys()
                left += each.values()
            elif isinstance(each, list | tuple):
                left += each
            elif not isinstance(each, self.scalars):
                raise TypeError(f"it has no type for {type(each).__name__}; convert it to a list, dict, str or number")

    def value_of(self, entry: KeyValue) -> Any:
        """Return the value of an entry; raise `InvalidRequest`, with its key, if that is not of this format."""
        try:
            return self.decode(entry.value)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise InvalidRequest(f"the value of {printable(entry.key)} is not {self.name}{self.advice}") from error


def _dump_json(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _decode_json(data: bytes) -> Any:
    """Read UTF-8, also after a byte order mark, as some editors write it."""
    return _parse_json(data.decode().removeprefix("\ufeff"))


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


_parse_json = json.JSONDecoder(parse_float=_finite, parse_constant=_finite).decode
_SCALARS = (NoneType, bool, int, float, str)
ENCODINGS = {
    "msgpack": Encoding(
        "msgpack",
        msgspec.msgpack.Encoder().encode,
        msgspec.msgpack.Decoder().decode,
        (*_SCALARS, bytes, bytearray, memoryview),
        (object,),
        ', so no DistDict with this encoding has written it; read it with encoding="json", or with client.kv',
    ),
    "json": Encoding(
        "JSON",
        _dump_json,
        _decode_json,
        _SCALARS,
        (str,),
        """; text needs double quotes, as in: zraft kv put KEY '"blue"'; client.kv reads any value""",
    ),
}
