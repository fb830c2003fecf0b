"""The methods of a `Replicated` class, and how their arguments travel; `answers` has the way back.

A `Request` names its codec, and is decoded, replayed and answered in it. Older nodes read only its first three fields. So a client
needs no negotiation: it writes the arguments in the `legacy` codec where that keeps them, and adds the `Exact` ones where it might
not. If the legacy codec would change them, it leaves these out, and an older cluster refuses the call.
"""

import functools
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec import inspect as types
from msgspec.structs import asdict

from zraft.errors import ConfigError, InvalidRequest, MachineFailed, OutcomeUnknown, Unavailable, WrongArgument
from zraft.machines.replicated import legacy
from zraft.machines.replicated.answers import Errors, Form, Raised, rebuilt
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.checks import check
from zraft.machines.replicated.codec import checked
from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.convert import Converter, Misfit
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.shapes import shape_of
from zraft.machines.replicated.codec.table import Refused, Table, Unreadable, encode
from zraft.machines.replicated.codec.writer import Writer
from zraft.machines.replicated.hints import PLAIN, UNSTORABLE, is_default, records_in, without
from zraft.machines.replicated.names import EXACT, argument_name, field_name, subclass_name
from zraft.machines.replicated.reading import MARK, Mark, declared_in, hints_of, marked_in, parameters_of

LEGACY_CODEC, EXACT_CODEC = 1, 2
_decode_answer = msgspec.msgpack.Decoder(tuple[str | int, msgspec.Raw]).decode
_decode_exception = msgspec.msgpack.Decoder(tuple[list[Any], dict[str, Any]]).decode
_decode_raised = msgspec.msgpack.Decoder(Raised).decode
_decode_table = msgspec.msgpack.Decoder(Table).decode
_decode_plain = msgspec.msgpack.Decoder().decode
_PLAIN_FORM = int(Form.PLAIN)
_NO_LEGACY_ARGUMENTS = {EXACT: None}
"""An older node refuses this unknown argument, and names it."""


class Exact(msgspec.Struct, array_like=True, gc=False):
    """The arguments of a call in the exact codec."""

    names: list[str]
    table: Table
    flattened: list[str]
    """The arguments in which a record has become a dict, for the warning."""


class Request(msgspec.Struct, array_like=True, gc=False):
    """A call of a method."""

    method: str
    arguments: msgspec.Raw
    """By name, in the legacy codec. An argument that the caller has not given is left out."""
    uses: tuple[str, ...] = ()
    """The optional arguments, optional fields and subclasses in the call. A node with an older class would overlook them."""
    codec: int = LEGACY_CODEC
    exact: Exact | None = None
    is_watched: bool = False
    """Whether a watch repeats this query, which then makes no time pass."""


decode_request = msgspec.msgpack.Decoder(Request).decode


def as_watched(request: bytes) -> bytes:
    """Return a query as a watch repeats it."""
    return encode(msgspec.structs.replace(decode_request(request), is_watched=True))


class Method:
    """A command or a query whose hints have no mistakes."""

    def __init__(self, name: str, function: Callable[..., Any], errors: Errors) -> None:
        self.name, self.function, self._errors = name, function, errors
        mark: Mark = getattr(function, MARK)
        self.is_command, self.since = mark
        self.hints, self.result_hint = hints_of(function)
        """The hints by argument, and that of the result; `Any` where there is none."""
        self._shapes = {each: shape_of(hint) for each, hint in self.hints.items()}
        self.result_place, self.result_shape = f"the result of {name}", shape_of(self.result_hint)
        parameters = parameters_of(function)
        self.required = frozenset(each.name for each in parameters if each.default is each.empty)
        self._positional = sum(each.kind is not each.KEYWORD_ONLY for each in parameters)
        self._bind = msgspec.defstruct(name, [(each, Any, UNSET) for each in self.hints], gc=False)
        """Gives each argument its name, many times faster than `inspect` does."""
        fields = [(each, hint) if each in self.required else (each, hint, UNSET) for each, hint in self.hints.items()]
        arguments = msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True, gc=False)
        self._decode_arguments = legacy.decoder(arguments)
        self.decode_result = legacy.decoder(self.result_hint)
        self.records = {kind: each for hint in self.hints.values() for kind, each in records_in(hint).items()}
        """The records in its arguments."""
        self._has_options = len(self.required) < len(self.hints)
        self._is_plain = all(
            not each.is_any and each.scalars <= PLAIN and len(each.scalar_hints) == len(each.names)
            for each in self._shapes.values()
        )
        """Whether msgspec alone converts and keeps all arguments."""

    # -- arguments, in a client ----------------------------------------------------------------------------------------

    def encode(
        self, arguments: tuple[Any, ...], options: Mapping[str, Any], digits: Mapping[int, str] | None = None
    ) -> bytes:
        """Return the request for a call; raises `WrongArgument`. For `digits`, see `Converter`."""
        if len(arguments) > self._positional:
            raise self._wrong("it has too many arguments")
        try:
            given = self._bind(*arguments, **options)
        except TypeError as error:
            raise self._wrong(str(error)) from None
        if self._is_plain:
            try:
                data = encode(given)
            except (*UNSTORABLE, RecursionError):
                return self._encode_any(asdict(given))  # It keeps a large int, and says what is wrong with the rest.
            values = self.decode_legacy(data)
            if self._has_options:
                return encode((self.name, values, self._uses(values), EXACT_CODEC))
            return encode((self.name, msgspec.Raw(data), (), EXACT_CODEC))
        return self._encode_any(asdict(given), digits)

    def _encode_any(self, given: dict[str, Any], digits: Mapping[int, str] | None = None) -> bytes:
        converter = Converter(digits=digits)
        values = self._converted(given, converter)
        if converter.is_simple and (data := _legacy_bytes(values)) is not None:
            return encode((self.name, data, self._uses(values), EXACT_CODEC))
        try:
            roots = [(name, value, self._shapes[name]) for name, value in values.items()]
            table, writer = checked.write(roots, takes_sets=not self.is_command)
        except Refused as error:
            raise self._wrong(str(error)) from None
        flattened = sorted({path.partition(".")[0] for path in writer.flattened})
        uses, data = self._uses(values, writer), self._same_in_legacy(values)
        rest = EXACT_CODEC, Exact(list(values), table, flattened)
        if data is None:
            return encode((self.name, _NO_LEGACY_ARGUMENTS, [EXACT, *uses], *rest))
        return encode((self.name, data, uses, *rest))

    def _converted(self, given: dict[str, Any], converter: Converter) -> dict[str, Any]:
        values = {name: value for name, value in given.items() if value is not UNSET}
        if missing := self.required - values.keys():
            raise self._wrong(f"Object missing required argument `{min(missing)}`")
        try:
            return {name: converter.convert(value, self._shapes[name], name) for name, value in values.items()}
        except (Misfit, RecursionError) as error:
            raise self._wrong(str(error)) from None

    def _same_in_legacy(self, values: dict[str, Any]) -> msgspec.Raw | None:
        """Return the arguments in the legacy codec; None if they would not come back the same."""
        data = _legacy_bytes(values)
        try:
            copies = {} if data is None else asdict(self._decode_arguments(data))
            pairs = [(name, value, copies.get(name, UNSET)) for name, value in values.items()]
            return None if Comparer(takes_flattened=True).compare(pairs) else data
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 - a difference, or any error of a __post_init__ that runs a second time
            return None

    def _uses(self, values: dict[str, Any], writer: Writer | None = None) -> list[str]:
        uses = {argument_name(self.name, name) for name in values.keys() - self.required}

        def note(record: type, field: types.Field, value: Any) -> bool:
            if not field.required and not is_default(field, value):
                uses.add(field_name(record, field))
            return False

        if writer is None and self.records:
            without(values, self.records, note)
        for record, objects, _ in () if writer is None else writer.records:
            uses.update([subclass_name(record.kind)] if record.is_subclass else [])
            for field in () if record.is_array else record.fields.values():
                for each in objects:
                    note(record.kind, field, getattr(each, field.name, UNSET))
        return sorted(uses)

    # -- arguments, on a node ------------------------------------------------------------------------------------------

    def decode_legacy(self, data: bytes | msgspec.Raw) -> dict[str, Any]:
        """Return the arguments of a request by name; raises `WrongArgument`."""
        try:
            given = asdict(self._decode_arguments(data))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._wrong(str(error).replace("`$.", "`").replace(" field ", " argument ")) from None
        return {name: value for name, value in given.items() if value is not UNSET} if self._has_options else given

    def decode_exact(self, exact: Exact) -> dict[str, Any]:
        """Return the arguments of a request by name; raises `WrongArgument`."""
        if unknown := [name for name in exact.names if name not in self._shapes]:
            raise self._wrong(f"Object contains unknown argument `{unknown[0]:.60}`")
        roots = [(name, self._shapes[name]) for name in exact.names]
        try:
            values = read(exact.table, roots, takes_sets=not self.is_command)
        except Unreadable as error:
            raise self._wrong(str(error)) from None
        return self._converted(dict(zip(exact.names, values, strict=True)), Converter())

    def _wrong(self, why: str) -> WrongArgument:
        return WrongArgument(f"wrong call of {self.name}({', '.join(self.hints)}): {why}")

    # -- answers, in a client ------------------------------------------------------------------------------------------

    def read(self, answer: bytes) -> Any:
        """Return the result in an answer, or raise the exception in it.

        Raises
        ------
        MachineFailed
            The node could not send the result.
        OutcomeUnknown, Unavailable
            This program cannot decode the answer to a command, or to a query.
        """
        try:
            form, value = _decode_answer(answer)
            if form == _PLAIN_FORM:
                return _decode_plain(value)
            if form == Form.TABLE:
                roots = [(self.result_place, self.result_shape)]
                return read(_decode_table(value), roots, takes_sets=not self.is_command)[0]
            if not form:
                return self._legacy_result(value)
            error = self._exception(form, value)
        except (msgspec.MsgspecError, ValueError, TypeError, IndexError) as failure:
            kind = OutcomeUnknown if self.is_command else Unavailable
            raise kind(f"{self._carried_out}, but its answer cannot be read: {failure}") from failure
        raise error

    @property
    def _carried_out(self) -> str:
        if self.is_command:
            return f"the command {self.name} was carried out"
        return f"the query {self.name} was answered, and has changed nothing"

    def _legacy_result(self, value: msgspec.Raw) -> Any:
        """Return a result of an older cluster. One that is not what its hint says comes in plain types."""
        try:
            return self.decode_result(value)
        except msgspec.ValidationError:
            return _decode_plain(value)

    def _exception(self, form: str | int, value: msgspec.Raw) -> Exception:
        if form == Form.UNSENT:
            return MachineFailed(f"{self._carried_out}, but {_decode_plain(value)}")
        if form == Form.RAISED:
            raised = _decode_raised(value)
            name, known = raised.classes[0], self._errors.read(raised)
            lacking = InvalidRequest(f"{self.name} raised {name}, which the class of this program lacks")
            return lacking if known is None else known
        if not isinstance(form, str):
            raise TypeError(f"it has the form {form}, which this version of zraft does not know")
        args, attributes = _decode_exception(value)
        if form not in self._errors.declared:
            return InvalidRequest(f"{self.name} raised {form}{tuple(args)}, which the class of this program lacks")
        return rebuilt(self._errors.declared[form], args, attributes)


def _legacy_bytes(values: dict[str, Any]) -> msgspec.Raw | None:
    try:
        return msgspec.Raw(encode(values))
    except (*UNSTORABLE, RecursionError):
        return None


class Interface:
    """All that clients and nodes need to know of a class without mistakes."""

    def __init__(self, kind: type[Replicated]) -> None:
        self.name = kind.__name__.lower()
        """The name of the machine, unless the configuration gives another."""
        self.errors = Errors(kind, declared_in(kind))
        self.methods = {name: Method(name, function, self.errors) for name, function in marked_in(kind).items()}

    @property
    def commands(self) -> Iterable[Method]:
        """The methods that change the state."""
        return [each for each in self.methods.values() if each.is_command]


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
