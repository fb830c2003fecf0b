"""Converts a protobuf message to JSON, and a long one in pieces, so that the event loop can run between them.

The result is that of protobuf's `json_format`, for the types that etcd's messages have. That module takes several
times as long, which is most of the time of a listing.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

WHOLE_BYTES_MAX = 64 << 10
"""A message of this size is converted at once."""
_ITEMS = 500
"""How many items of a list of scalars are converted at once."""
_LONG_INTEGERS = (FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT64)
"""These are strings in JSON."""


def text_of(message: Message) -> str:
    """Return a message in one piece."""
    return msgspec.json.encode(_document(message)).decode()


def _document(message: Message) -> dict[str, object]:
    return {field.name: _plain(field, value) for field, value in message.ListFields()}


def _plain(field: FieldDescriptor, value: Any) -> object:
    """Return the value of a field, or one item of it, as msgspec takes it. msgspec writes bytes in base64."""
    if type(value) is int:
        if field.type in _LONG_INTEGERS:
            return str(value)
        named = None if field.enum_type is None else field.enum_type.values_by_number.get(value)
        return value if named is None else named.name
    if isinstance(value, (bytes, str, bool)):
        return value
    return _document(value) if isinstance(value, Message) else [_plain(field, each) for each in value]


def pieces_of(message: Message) -> Iterator[str]:
    """Yield the same text in pieces."""
    if message.ByteSize() <= WHOLE_BYTES_MAX:
        yield text_of(message)
        return
    for number, (field, value) in enumerate(message.ListFields()):
        yield "," if number else "{"
        yield from _field(message, field, value)
    yield "}"


def pieces_of_parts(kind: type[Message], parts: list[bytes]) -> Iterator[str]:
    """Yield the JSON text of an answer of type `kind` that is given in encoded `parts`, and empty that list.

    The first part is the answer itself. Any further parts have nothing but entries of a range, which become its
    ``kvs``.
    """
    parts.reverse()  # So `pop` takes them in order, and frees each one once it is converted.
    head = kind.FromString(parts.pop())
    if not parts:
        yield from pieces_of(head)
        return
    yield text_of(head).removesuffix("}") + ',"kvs":['
    while parts:
        yield from _items(kind.FromString(parts.pop()).kvs)  # type: ignore[attr-defined]
        yield "," if parts else "]}"


def _field(message: Message, field: FieldDescriptor, value: Any) -> Iterator[str]:
    """Yield ``"name":value`` for one field of a message."""
    is_list = not isinstance(value, Message | bytes | str | int)
    if field.message_type is None and not is_list:
        # Convert a message that has only this field, and strip its braces.
        yield text_of(type(message)(**{field.name: value}))[1:-1]
        return
    yield f'"{field.name}":' + ("[" if is_list else "")
    if not is_list:
        yield from pieces_of(value)
    elif field.message_type is not None:
        yield from _items(value)
    else:
        for at in range(0, len(value), _ITEMS):
            # Convert a message that has only these items, and keep what is between the brackets.
            some = text_of(type(message)(**{field.name: value[at : at + _ITEMS]}))
            separator = "," if at else ""
            yield separator + some.partition("[")[2].removesuffix("]}")
    yield "]" if is_list else ""


def _items(messages: Sequence[Message]) -> Iterator[str]:
    for number, each in enumerate(messages):
        if number:
            yield ","
        yield from pieces_of(each)
