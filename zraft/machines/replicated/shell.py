"""Lets ``zraft machine`` call methods of a class that it cannot import.

A node has the class, so it does the encoding: one query turns JSON into the request that a Python client would send,
and another turns the answer into JSON. The call itself is an ordinary one.
"""

import inspect
import json
from collections.abc import Iterable
from decimal import Decimal
from types import NoneType
from typing import Any

import msgspec

from zraft.errors import InvalidRequest, WrongArgument, ZraftError
from zraft.machines.classes import SHELL_MARK
from zraft.machines.error_text import text_of
from zraft.machines.replicated import models
from zraft.machines.replicated.codec.records import flattened
from zraft.machines.replicated.codec.scalars import is_textual
from zraft.machines.replicated.codec.shapes import ANY, Shape, shape_of
from zraft.machines.replicated.codec.sharing import require_size
from zraft.machines.replicated.interface import Interface, Method

NO_METHOD = "there is no method"
"""The beginning of the refusal of a method that the node's class lacks."""
_SHOWN_MAX = 6 << 20
"""The most values that a result may have to be shown as JSON; more would not fit the largest answer."""


class ListMethods(msgspec.Struct, array_like=True, tag=0):
    """Asks a node for the `Signature` of each method; the answer is None unless the class is `Replicated`."""


class Encode(msgspec.Struct, array_like=True, tag=1):
    """Asks a node to encode a call from JSON arguments, and to say whether the method is a command."""

    method: str
    arguments: str
    """The arguments by name, as a JSON object."""


class Decode(msgspec.Struct, array_like=True, tag=2):
    """Asks a node to decode the answer to a call into a printable `Outcome`."""

    method: str
    answer: bytes


class Signature(msgspec.Struct):
    """A command or query, as ``zraft machine`` lists it."""

    name: str
    kind: str
    signature: str


class Outcome(msgspec.Struct):
    """The result or exception of a call, as text."""

    text: str
    """The result as JSON, or the exception."""
    has_raised: bool = False


_encode = msgspec.msgpack.encode
_decode = msgspec.msgpack.Decoder(ListMethods | Encode | Decode).decode
_decode_as_written = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def query_of(asked: ListMethods | Encode | Decode) -> bytes:
    """Encode a query of ``zraft machine``, with the prefix `SHELL_MARK`."""
    return SHELL_MARK + _encode(asked)


def answer(interface: Interface | None, query: bytes) -> bytes:
    """Answer a query of ``zraft machine``; `interface` is None unless the class is `Replicated`."""
    try:
        asked = _decode(query[len(SHELL_MARK) :])
    except msgspec.MsgspecError, ValueError:
        raise InvalidRequest("not a query of zraft machine") from None
    if isinstance(asked, ListMethods):
        signatures = None if interface is None else [_signature(each) for each in interface.methods.values()]
        return _encode(signatures)
    if interface is None:
        raise InvalidRequest("this machine is no Replicated class, and takes only bytes; use client.command")
    if (method := interface.methods.get(asked.method)) is None:
        raise InvalidRequest(f"{NO_METHOD} {asked.method!r:.80}; the class has {', '.join(interface.methods)}")
    if isinstance(asked, Decode):
        return _encode(_outcome(method, asked.answer))
    return _encode((method.is_command, _request(method, asked.arguments)))


def _signature(method: Method) -> Signature:
    # Binding the function to any object drops ``self`` from its signature.
    shown = str(inspect.signature(method.function.__get__(method)))
    return Signature(method.name, "command" if method.is_command else "query", shown)


def _request(method: Method, text: str) -> bytes:
    """Return the request for a call whose arguments are the JSON object in `text`; raises `WrongArgument`."""
    try:
        given = dict(json.loads(text, parse_float=Decimal))
        for name, value in given.items():
            if _is_unquoted(value, method.annotations.get(name)):
                given[name] = bytes(_decode_as_written(text)[name]).decode()
        arguments = {
            name: _from_json(each, [shape_of(method.annotations.get(name, Any))]) for name, each in given.items()
        }
    except WrongArgument:
        raise
    except (ValueError, TypeError) as error:
        raise WrongArgument(f"the arguments are no JSON object: {error}") from None
    except RecursionError:
        raise WrongArgument("the arguments are nested too deep for JSON; call the method from Python") from None
    return method.encode((), arguments)


def _is_unquoted(value: Any, annotation: Any) -> bool:
    """Return whether an argument takes only text, and has got text that is valid JSON of another type, such as 7."""
    return annotation in (str, str | None) and not isinstance(value, annotation)


def _from_json(value: Any, shapes: list[Shape], in_model: bool = False) -> Any:
    """Prepare parsed JSON for the codec.

    A Decimal becomes a float, except where an annotation takes a Decimal and no float. Bytes are base64, as in results.
    The codec decodes them itself, except within a pydantic model (`in_model`), which would take the text as UTF-8.

    A *shape* is a compiled annotation. `shapes` has every one that may apply to the value, since it is not known yet
    which member of a union it is. A *row* has a shape for each position of a tuple.
    """
    records = list({id(each): each for shape in shapes for each in shape.records}.values())
    # A RootModel of pydantic is written as its only field, "root".
    roots = [each for each in records if each.is_root]
    shapes = [*shapes, *(each.shapes["root"] for each in roots)]
    if roots:
        in_model = all(models.takes_text_as_utf8(each.kind, "root") for each in roots)
    if isinstance(value, Decimal):
        return value if any(Decimal in each.scalars and float not in each.scalars for each in shapes) else float(value)
    if in_model and isinstance(value, str):
        kinds = {kind for each in shapes if not each.is_any for kind in each.scalars}
        return _bytes_of(value) if kinds - {NoneType, bool, int, float} == {bytes} else value
    if isinstance(value, list):
        rows = [list(each.row or ()) for each in shapes]
        # An array-like Struct is a row too. Its tag, if it has one, comes before its fields.
        rows += [([] if each.tag is None else [ANY]) + [*each.shapes.values()] for each in records if each.is_array]
        items = [each.item for each in shapes]
        return [
            _from_json(item, items + [row[at] for row in rows if at < len(row)], in_model)
            for at, item in enumerate(value)
        ]
    if not isinstance(value, dict):
        return value
    prepared = {}
    for key, item in value.items():
        fields = [(each, each.aliases.get(key) or key) for each in records]
        # The item may be a value of a TypedDict or a dict, or else a field of a record.
        inner = [(each.keyed or {}).get(key, each.value) for each in shapes]
        inner += [each.shapes.get(name, ANY) for each, name in fields]
        as_utf8 = [
            models.takes_text_as_utf8(each.kind, name) for each, name in fields if each.validates and not each.is_root
        ]
        name = _from_json(key, [each.key for each in shapes], in_model) if in_model else key
        prepared[name] = _from_json(item, inner, all(as_utf8) if as_utf8 else in_model)
    return prepared


def _bytes_of(text: str) -> bytes:
    try:
        return msgspec.convert(text, bytes)
    except msgspec.ValidationError:
        raise WrongArgument(f"bytes are written as base64, which {text!r:.40} is not") from None


def _outcome(method: Method, data: bytes) -> Outcome:
    """Decode the answer to a call, and format its result as JSON or its exception as text."""
    try:
        result = method.read(data)
    except ZraftError as error:
        return Outcome(str(error), has_raised=True)
    except Exception as error:  # noqa: BLE001 - the class declares it, and the caller gets it
        return Outcome(f"{method.name} raised {type(error).__name__}: {text_of(error)}", has_raised=True)
    try:
        require_size("it", result, _SHOWN_MAX, "call the method from Python")
        return Outcome(json.dumps(msgspec.to_builtins(result, str_keys=True, enc_hook=_for_json), allow_nan=False))
    except RecursionError:
        return Outcome(f"{method.name} was carried out, but its result is nested too deep for JSON", has_raised=True)
    except (TypeError, ValueError) as error:
        return Outcome(f"{method.name} was carried out, but JSON cannot show its result: {error}", has_raised=True)


def _for_json(value: Any) -> object:
    """Convert a value that msgspec cannot turn into built-in types itself."""
    if is_textual(type(value)):
        return str(value)
    if models.is_model(type(value)):
        return value.root if value.__pydantic_root_model__ else flattened(value)
    if not isinstance(value, Iterable):
        raise TypeError(f"it has a {type(value).__name__}")
    return list(value)
