"""The methods of a `Replicated` class, and how their arguments and results travel.

A request is ``[method, {argument: value}, [name, ...]]`` in MessagePack. An argument that the caller has not given is left out. The
names are the optional arguments and fields that the call uses. So a node with an older class knows when it must refuse a call,
although it would overlook these.

An answer is ``["", result]``, or ``[exception, [args, attributes]]`` for an exception that the class declares.
"""

import functools
from collections.abc import Callable, Mapping
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec import inspect as types
from msgspec.structs import asdict

from zraft.errors import ConfigError, InvalidRequest, WrongArgument
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.checks import check
from zraft.machines.replicated.hints import (
    UNSTORABLE,
    Records,
    default_kinds,
    is_default,
    kinds_in,
    records_in,
    unknown_keys,
    without,
)
from zraft.machines.replicated.reading import MARK, Mark, declared_in, hints_of, marked_in, parameters_of
from zraft.raft.types import AS, Edition

encode = msgspec.msgpack.Encoder().encode
_decode_answer = msgspec.msgpack.Decoder(tuple[str, msgspec.Raw]).decode
_decode_exception = msgspec.msgpack.Decoder(tuple[list[Any], dict[str, Any]]).decode


class Request(msgspec.Struct, array_like=True, gc=False):
    """A call of a method."""

    method: str
    arguments: msgspec.Raw
    uses: tuple[str, ...] = ()


decode_request = msgspec.msgpack.Decoder(Request).decode


def command_name(method: str) -> str:
    """Return the name of a command in an `Edition`."""
    return f"the command {method}"


def argument_name(method: str, argument: str) -> str:
    """Return the name of an argument in an `Edition`."""
    return f"the argument {argument} of {method}"


def error_name(error: type[BaseException]) -> str:
    """Return the name of a declared exception in an `Edition`."""
    return f"the error {error.__name__}"


def field_name(record: type, field: types.Field) -> str:
    """Return the name of a field in an `Edition`: one of the state, or one of a record."""
    is_state = issubclass(record, Replicated)
    return f"the field {field.encode_name}" if is_state else f"{record.__name__}.{field.encode_name}"


class Method:
    """A command or a query whose hints have no mistakes."""

    def __init__(self, name: str, function: Callable[..., Any], errors: Mapping[str, type[Exception]]) -> None:
        self.name, self.function, self._errors = name, function, errors
        mark: Mark = getattr(function, MARK)
        self.is_command, self.since = mark
        self.hints, self.result_hint = hints_of(function)
        """The hints by argument, and that of the result; `Any` where there is none."""
        parameters = parameters_of(function)
        self.required = frozenset(each.name for each in parameters if each.default is each.empty)
        self._positional = sum(each.kind is not each.KEYWORD_ONLY for each in parameters)
        self._bind = msgspec.defstruct(name, [(each, Any, UNSET) for each in self.hints], gc=False)
        """Gives each argument its name, many times faster than `inspect` does."""
        fields = [(each, hint) if each in self.required else (each, hint, UNSET) for each, hint in self.hints.items()]
        arguments = msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True, gc=False)
        self._decode_arguments = msgspec.msgpack.Decoder(arguments).decode
        self.decode_result = msgspec.msgpack.Decoder(self.result_hint).decode
        self.records = {kind: each for hint in self.hints.values() for kind, each in records_in(hint).items()}
        """The records in its arguments."""
        self._has_options = len(self.required) < len(self.hints)

    def kinds(self) -> dict[str, set[str]]:
        """Return the kinds of value of each argument, by its name in an `Edition`."""
        return {
            argument_name(self.name, each.name): kinds_in(types.type_info(self.hints[each.name]))
            | default_kinds(msgspec.NODEFAULT if each.default is each.empty else each.default)
            for each in parameters_of(self.function)
        }

    def encode(self, arguments: tuple[Any, ...], options: Mapping[str, Any]) -> bytes:
        """Return the request for a call; raises `WrongArgument`."""
        if len(arguments) > self._positional:
            raise self._wrong("it has too many arguments")
        try:
            data = encode(given := self._bind(*arguments, **options))
        except (*UNSTORABLE, RecursionError) as error:
            raise self._wrong(str(error)) from None
        checked = self.decode(data)
        if not (self._has_options or self.records):
            return encode((self.name, msgspec.Raw(data)))
        if self.records and (unknown := next(unknown_keys(asdict(given), checked, self.records), None)):
            raise self._wrong(unknown)
        return encode((self.name, checked, sorted(self._uses(checked))))

    def decode(self, data: bytes | msgspec.Raw) -> dict[str, Any]:
        """Return the arguments of a request by name; raises `WrongArgument`."""
        try:
            given = asdict(self._decode_arguments(data))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._wrong(str(error).replace("`$.", "`").replace(" field ", " argument ")) from None
        return {name: value for name, value in given.items() if value is not UNSET} if self._has_options else given

    def _uses(self, given: dict[str, Any]) -> set[str]:
        uses = {argument_name(self.name, name) for name in given.keys() - self.required}

        def note(record: type, field: types.Field, value: Any) -> bool:
            if not field.required and not is_default(field, value):
                uses.add(field_name(record, field))
            return False

        if self.records:
            without(given, self.records, note)
        return uses

    def _wrong(self, why: str) -> WrongArgument:
        return WrongArgument(f"wrong call of {self.name}({', '.join(self.hints)}): {why}")

    def read(self, answer: bytes) -> Any:
        """Return the result in an answer, or raise the exception in it.

        A result that is not what its hint says comes in plain types: the command has been carried out all the same.
        """
        exception, value = _decode_answer(answer)
        if exception:
            raise self._exception(exception, *_decode_exception(value))
        try:
            return self.decode_result(value)
        except msgspec.ValidationError:
            return msgspec.msgpack.decode(value)

    def _exception(self, name: str, args: list[Any], attributes: dict[str, Any]) -> Exception:
        kind = self._errors.get(name)
        if kind is None:
            return InvalidRequest(f"{self.name} raised {name}{tuple(args)}, which the class of this program lacks")
        error = kind.__new__(kind, *args)  # Its own __init__ may take other arguments.
        error.args = tuple(args)
        vars(error).update(attributes)
        return error


class Interface:
    """All that clients and nodes need to know of a class without mistakes."""

    def __init__(self, kind: type[Replicated]) -> None:
        self.name = kind.__name__.lower()
        """The name of the machine, unless the configuration gives another."""
        self.version = kind.version
        self.errors = {each.__name__: each for each in declared_in(kind)}
        self.methods = {name: Method(name, function, self.errors) for name, function in marked_in(kind).items()}
        commands = [each for each in self.methods.values() if each.is_command]
        replicated = [kind, *(hint for each in commands for hint in (each.result_hint, *each.hints.values()))]
        self.records: Records = {record: each for hint in replicated for record, each in records_in(hint).items()}
        """The class itself, and the records in its fields and commands."""
        kinds = {
            field_name(record, field): kinds_in(field.type) | default_kinds(field.default)
            for record, fields in self.records.items()
            for field in fields
        }
        for each in commands:
            kinds |= each.kinds()
        names = {*kinds, *(f"{name}{AS}{kind}" for name in kinds for kind in kinds[name])}
        names.update(map(error_name, self.errors.values()), (command_name(each.name) for each in commands))
        self.edition = Edition(self.version, tuple(sorted(names)))


@functools.cache
def interface_of(kind: type[Replicated]) -> Interface:
    """Return the interface of a class.

    Raises
    ------
    ConfigError
        The class cannot be replicated; with one line for each mistake, and its cure.
    """
    if not (isinstance(kind, type) and issubclass(kind, Replicated)):
        raise ConfigError(f"{kind!r} is not a subclass of zraft.Replicated")
    check(kind)
    return Interface(kind)
