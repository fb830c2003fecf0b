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
    """A serialization format for the values of a `DistDict`."""

    name: str
    dump: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    scalars: tuple[type, ...]
    """The types that the format supports, apart from lists and dicts."""
    keys: tuple[type, ...]
    """The types that the format allows as keys of a dict."""
    advice: str
    """The end of the error message for a stored value that cannot be decoded."""
    refuses_digits: bool = False
    """Whether one digit of text raises. As a shell writes it, it is also valid msgpack: a number from 48 to 57."""

    def encode(self, value: Any) -> bytes:
        """Serialize a value; raise `InvalidRequest` if it would not survive the round trip."""
        try:
            data = self.dump(value)
            self._check_types(value)  # After `dump`, since the check would loop on a list that contains itself.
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
        """Decode the value of an entry; raise `InvalidRequest`, naming the key, if the value has another format."""
        if len(entry.value) == 1 and self.refuses_digits and entry.value.isdigit():
            raise InvalidRequest(
                f"the value of {printable(entry.key)} may be the text {entry.value.decode()} or the msgpack number"
                f' {entry.value[0]}; give the DistDict encoding="json" for text and counters, or encoding="msgpack"'
            )
        try:
            return self.decode(entry.value)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise InvalidRequest(f"the value of {printable(entry.key)} is not {self.name}{self.advice}") from error


def _dump_msgpack(value: Any) -> bytes:
    """Encode as msgpack, with 33 to 126 as ``uint 8``: their shortest form is the same byte as a typed character."""
    data = msgspec.msgpack.encode(value)
    if len(data) == 1 and b"!" <= data <= b"~":
        return b"\xcc" + data  # 0xcc is the tag of ``uint 8``.
    return data


def _dump_json(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _decode_json(data: bytes) -> Any:
    """Parse JSON in UTF-8, skipping the byte order mark that some editors write."""
    return _parse_json(data.decode("utf-8-sig"))


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text} is not a finite number")
    return number


_parse_json = json.JSONDecoder(parse_float=_finite, parse_constant=_finite).decode
_SCALARS = (NoneType, bool, int, float, str)
_MSGPACK = Encoding(
    "msgpack",
    _dump_msgpack,
    msgspec.msgpack.Decoder().decode,
    (*_SCALARS, bytes, bytearray, memoryview),
    (object,),
    ', so no DistDict with this encoding has written it; read it with encoding="json", or with client.kv',
)
ENCODINGS = {
    None: _MSGPACK._replace(refuses_digits=True),
    "msgpack": _MSGPACK,
    "json": Encoding(
        "JSON",
        _dump_json,
        _decode_json,
        _SCALARS,
        (str,),
        """; text needs double quotes, as in: zraft kv put KEY '"blue"'; client.kv reads any value""",
    ),
}
