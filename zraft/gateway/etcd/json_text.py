"""Converts a protobuf message to JSON in short pieces.

`json_format` is slow Python code that cannot yield to the event loop. So a long message is converted part by part.
"""

import json
from collections.abc import Iterator, Sequence
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

WHOLE_BYTES_MAX = 16 << 10
"""A message of this size is converted at once."""
_ITEMS = 500
"""How many items of a list of scalars are converted at once."""
encode = json.JSONEncoder(separators=(",", ":")).encode


def text_of(message: Message) -> str:
    """Return a message in one piece."""
    return encode(json_format.MessageToDict(message, preserving_proto_field_name=True))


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
