"""Lets ``zraft machine`` reach a class that it cannot import.

A node has the class, so it lends its codec: one query turns JSON into the request that a Python client would send, and another turns
the answer into JSON. The call itself is an ordinary one.
"""

import inspect
import json
from collections.abc import Iterable

import msgspec

from zraft.errors import InvalidRequest, WrongArgument, ZraftError
from zraft.machines.replicated.interface import Interface, Method

MARK = b"\xc1zraft/shell"
"""Begins each of these queries. No msgpack begins so."""


class ListMethods(msgspec.Struct, array_like=True, tag=0):
    """Asks for a list of `Signature`; the answer is None for a class with four methods."""


class Encode(msgspec.Struct, array_like=True, tag=1):
    """Asks for whether a method is a command, and for its request."""

    method: str
    arguments: str
    """A JSON object."""


class Decode(msgspec.Struct, array_like=True, tag=2):
    """Asks for the `Outcome` in an answer."""

    method: str
    answer: bytes


class Signature(msgspec.Struct):
    """A method, for people."""

    name: str
    kind: str
    signature: str


class Outcome(msgspec.Struct):
    """How a call has ended."""

    text: str
    """The result as JSON, or the exception."""
    has_raised: bool = False


_encode = msgspec.msgpack.encode
_decode = msgspec.msgpack.Decoder(ListMethods | Encode | Decode).decode


def query_of(asked: ListMethods | Encode | Decode) -> bytes:
    """Return a query as it is sent."""
    return MARK + _encode(asked)


def answer(interface: Interface | None, query: bytes) -> bytes:
    """Answer a query that begins with `MARK`; `interface` is None for a class with four methods."""
    try:
        asked = _decode(query[len(MARK) :])
    except (msgspec.MsgspecError, ValueError):
        raise InvalidRequest("not a query of zraft machine") from None
    if isinstance(asked, ListMethods):
        return _encode(interface and [_signature(each) for each in interface.methods.values()])
    if interface is None:
        raise InvalidRequest("this machine is no Replicated class, and takes only bytes; use client.command")
    if (method := interface.methods.get(asked.method)) is None:
        raise InvalidRequest(f"there is no method {asked.method!r:.80}; the class has {', '.join(interface.methods)}")
    if isinstance(asked, Decode):
        return _encode(_outcome(method, asked.answer))
    return _encode((method.is_command, _request(method, asked.arguments)))


def _signature(method: Method) -> Signature:
    shown = str(inspect.signature(method.function.__get__(method)))
    return Signature(method.name, "command" if method.is_command else "query", shown)


def _request(method: Method, text: str) -> bytes:
    numbers: list[tuple[float, str]] = []

    def parse_float(digits: str) -> float:
        numbers.append((float(digits), digits))
        return numbers[-1][0]

    try:
        arguments = dict(json.loads(text, parse_float=parse_float))
    except (ValueError, TypeError, RecursionError) as error:
        raise WrongArgument(f"the arguments are no JSON object: {error}") from None
    return method.encode((), arguments, {id(number): digits for number, digits in numbers})


def _outcome(method: Method, data: bytes) -> Outcome:
    try:
        result = method.read(data)
    except ZraftError as error:
        return Outcome(str(error), has_raised=True)
    except Exception as error:  # noqa: BLE001 - the class declares it, and the caller gets it
        return Outcome(f"{method.name} raised {type(error).__name__}: {error}", has_raised=True)
    try:
        return Outcome(json.dumps(msgspec.to_builtins(result, str_keys=True, enc_hook=_as_list), allow_nan=False))
    except (TypeError, ValueError) as error:
        return Outcome(f"{method.name} was carried out, but JSON cannot show its result: {error}", has_raised=True)


def _as_list(value: object) -> list[object]:
    if not isinstance(value, Iterable):
        raise TypeError(f"it has a {type(value).__name__}")
    return list(value)
