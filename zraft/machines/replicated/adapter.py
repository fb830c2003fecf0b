"""The state machine that a node makes of a `Replicated` class.

**While the class is changed**, this node may have commands, arguments and fields that others lack. It behaves as they do until these
are in force: it refuses the calls that use them, and leaves the new fields out of its answers and snapshots. When a field comes into
force, it begins with its default on every node, whatever a newer class has written into it before.
"""

import reprlib
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

import msgspec
from msgspec import inspect as types

from zraft.errors import InvalidRequest
from zraft.machines.digest import UNCOMPARED
from zraft.machines.machine import Applied, not_in_force
from zraft.machines.replicated.base import AT, Replicated
from zraft.machines.replicated.hints import PLAIN, UNSTORABLE, reset, without
from zraft.machines.replicated.interface import (
    Method,
    Request,
    argument_name,
    command_name,
    decode_request,
    encode,
    error_name,
    field_name,
    interface_of,
)
from zraft.machines.replicated.querytime import QueryPlace
from zraft.machines.replicated.sharing import Links, Sharing
from zraft.raft.types import Edition

CHUNK_BYTES = 100 << 10
_PAIR = b"\x92"
"""Begins an array of two in MessagePack."""
_decode_links = msgspec.msgpack.Decoder(tuple[Links, msgspec.Raw]).decode
_SHORT = reprlib.Repr()
_SHORT.maxstring = _SHORT.maxother = 60


class Adapter:
    """The `StateMachine` for one object of a class. Its own edition is in force until it is told another.

    Raises
    ------
    ConfigError
        The class cannot be replicated.
    """

    def __init__(self, kind: type[Replicated]) -> None:
        self.interface = interface_of(kind)
        self.edition = self.interface.edition
        self._kind = kind
        self._decode = msgspec.msgpack.Decoder(kind).decode
        self.state: Replicated = self._checked(kind())
        """The object of the class."""
        self.has_read_time = False
        """Whether the last query has read ``self.at.time_ms``."""
        self._put_in_force(self.edition)

    # -- calls ---------------------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out a command."""
        request = self._request(command)
        method = self._commands.get(request.method)
        if method is None:
            raise not_in_force(command_name(request.method))
        for name in request.uses:
            if name not in self._names:
                raise not_in_force(name)
        if AT.get(None) is not at:
            AT.set(at)
        return self._call(method, request)

    def query(self, query: bytes) -> bytes:
        """Answer a query."""
        self.has_read_time = False
        request = self._request(query)
        method = self.interface.methods.get(request.method)
        if method is None or method.is_command:
            raise InvalidRequest(f"the class {self._kind.__name__} on this node has no query {request.method}")
        if method.since > self._version:
            raise not_in_force(f"version {method.since}")
        reads = QueryPlace.time_reads[0]
        try:
            return self._call(method, request)
        finally:
            self.has_read_time = QueryPlace.time_reads[0] != reads

    def stand_at(self, at: Applied) -> None:
        """Set the place in the log that the next queries see."""
        AT.set(QueryPlace.of(at))

    def _request(self, data: bytes) -> Request:
        try:
            return decode_request(data)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            raise InvalidRequest("not a call of a method of a replicated class; use client.machine()") from None

    def _call(self, method: Method, request: Request) -> bytes:
        arguments = method.decode(request.arguments)
        try:
            result = method.function(self.state, **arguments)
        except MemoryError:
            raise  # It depends on the node, so it is no answer, even if the class declares Exception.
        except Exception as error:
            declared = next((each for each in type(error).__mro__ if self._is_declared(each, method)), None)
            if declared is None:
                raise
            return encode((declared.__name__, _contents(error)))
        if type(result) is method.result_hint and type(result) in PLAIN:
            return encode(("", result))
        data = encode(result)
        try:
            result = method.decode_result(data)  # So 0 for a float is 0.0, as on a node that has restored it.
        except msgspec.ValidationError:
            return encode(("", msgspec.Raw(data)))
        return encode(("", self._as_in_force(result) if method.is_command else result))

    def _is_declared(self, kind: type[BaseException], method: Method) -> bool:
        is_known = not method.is_command or error_name(kind) in self._names
        return is_known and self.interface.errors.get(kind.__name__) is kind

    def describe(self, command: bytes) -> str:
        """Return a command as it was called."""
        request = self._request(command)
        method = self.interface.methods.get(request.method)
        arguments = msgspec.msgpack.decode(request.arguments) if method is None else method.decode(request.arguments)
        return f"{request.method}({', '.join(f'{name}={_SHORT.repr(value)}' for name, value in arguments.items())})"

    def describe_sizes(self, command: bytes) -> str:
        """Return a command with the size of each argument in place of its value."""
        request = self._request(command)
        arguments = msgspec.msgpack.decode(request.arguments, type=dict[str, msgspec.Raw])
        return f"{request.method}({', '.join(f'{name}: {len(value)} B' for name, value in arguments.items())})"

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Return the state in MessagePack. Raises TypeError if `restore` would not take it: the log must stay then.

        If it has shared objects, `UNCOMPARED` comes first, and then an array of their `Links` and the state.
        """
        data = encode(self._as_in_force(self._checked(self.state)))
        links = Sharing(self.interface.records, self._left_out).find(self.state)
        head = [UNCOMPARED + _PAIR + encode(links)] if links else []
        return chain(head, (data[start : start + CHUNK_BYTES] for start in range(0, len(data), CHUNK_BYTES)))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state. Fields that the snapshot lacks get their defaults."""
        data = b"".join(chunks)
        if data.startswith(UNCOMPARED):
            links, state = _decode_links(memoryview(data)[len(UNCOMPARED) :])
            self.state = self._decode(state)
            Sharing(self.interface.records).restore(self.state, links)
        else:
            self.state = self._decode(data) if data else self._checked(self._kind())

    def _checked(self, state: Replicated) -> Replicated:
        """Return a state as another node would restore it."""
        try:
            return self._decode(encode(state))
        except UNSTORABLE as error:
            raise TypeError(f"{self._wrong_field(state)} holds what its hint does not allow: {error}") from None

    def _wrong_field(self, state: Replicated) -> str:
        for field in msgspec.structs.fields(state):
            try:
                msgspec.msgpack.decode(encode(getattr(state, field.name)), type=field.type)
            except UNSTORABLE:
                return f"{self._kind.__name__}.{field.name}"
        return self._kind.__name__

    # -- editions ------------------------------------------------------------------------------------------------------

    def unfit_for(self, edition: Edition) -> list[str]:
        """Return what is new since an edition and has no default, so that calls and snapshots of that edition lack it."""
        names = set(edition.names)
        commands = [each for each in self.interface.methods.values() if command_name(each.name) in names]
        required = [argument_name(each.name, name) for each in commands for name in sorted(each.required)]
        required += [field_name(record, field) for record, field in self._new_fields(edition) if field.required]
        return [name for name in required if name not in names]

    def follow(self, edition: Edition) -> None:
        """Note that an edition is in force from here on."""
        if self._left_out:
            reset(self.state, self.interface.records, self._left_out)
        self._put_in_force(edition)

    def _put_in_force(self, edition: Edition) -> None:
        self._version, self._names = edition.version, frozenset(edition.names)
        methods = self.interface.methods.items()
        self._commands = {name: each for name, each in methods if each.is_command and command_name(name) in self._names}
        self._left_out = {(record, field.name) for record, field in self._new_fields(edition)}

    def _new_fields(self, edition: Edition) -> Iterator[tuple[type, types.Field]]:
        """Yield the fields that an edition lacks. A record that it lacks altogether is new as a whole, or has a new name."""
        for record, fields in self.interface.records.items():
            new = [field for field in fields if field_name(record, field) not in edition.names]
            if record is self._kind or len(new) < len(fields):
                yield from ((record, field) for field in new)

    def _as_in_force(self, value: Any) -> Any:
        if not self._left_out:
            return value
        return without(value, self.interface.records, lambda record, field, _: (record, field.name) in self._left_out)


def _contents(error: Exception) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments and attributes of an exception. Of what cannot be sent, only the name of the type is."""
    attributes = {name: _sendable(value) for name, value in vars(error).items()}
    return [_sendable(each) for each in error.args], attributes


def _sendable(value: Any) -> Any:
    try:
        return msgspec.msgpack.decode(encode(value))
    except UNSTORABLE:
        return f"<{type(value).__name__}>"
