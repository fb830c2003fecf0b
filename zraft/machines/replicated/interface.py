"""The methods of a `Replicated` class, and how their arguments are encoded; `answers` encodes the results.

A `Request` names its codec, and is decoded, replayed and answered in it. A client writes the arguments in the `legacy`
codec if they are so plain that it keeps them, since that is faster. Otherwise it sends the `Exact` ones. Old data: logs
also have requests with both forms.

Terms:

* The *exact* codec round-trips a value or refuses it. The *legacy* codec is plain MessagePack, which loses some types.
* A *shape* is a compiled annotation. A *root* is a top-level value to encode, with its name and its shape.
* A *record* is a Struct, dataclass or model. A *namesake* is a record class with the same name as another, and its
  *title* is a longer name that is unique.
* The *uses* of a call are the optional parts of the schema that it needs. Nodes refuse it until those are enabled.
"""

import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict

from zraft.errors import ConfigError, InvalidRequest, MachineFailed, OutcomeUnknown, Unavailable, WrongArgument
from zraft.machines import validation_errors
from zraft.machines.old_data import legacy
from zraft.machines.replicated import limits, models
from zraft.machines.replicated.annotations import PLAIN, UNSTORABLE, Records, has_class, is_default, records_in
from zraft.machines.replicated.answers import Errors, Form, Raised, decode_graph, rebuilt
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.checks import check
from zraft.machines.replicated.codec import checked
from zraft.machines.replicated.codec.convert import Converter, Misfit
from zraft.machines.replicated.codec.doubts import CACHE
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.shapes import Record, shape_of
from zraft.machines.replicated.codec.sharing import size_of
from zraft.machines.replicated.codec.table import Graph, Refused, Rules, Unreadable, encode
from zraft.machines.replicated.names import argument_name, field_name, record_name, subclass_name, titles_of_namesakes
from zraft.machines.replicated.reading import MARK, Mark, declared_in, marked_in, parameters_of, signature_annotations
from zraft.machines.replicated.type_info import fits_msgspec, type_info
from zraft.machines.replicated.validators import Validator
from zraft.machines.schemas import EXACT, GRAPHS, URLS

LEGACY_CODEC = 1
EXACT_CODEC = 2
WRONG_CALL = "wrong call of"
"""Begins the text of a `WrongArgument`, which is all that a node sends of it."""
_decode_answer = msgspec.msgpack.Decoder(tuple[str | int, msgspec.Raw]).decode
_decode_exception = msgspec.msgpack.Decoder(tuple[list[Any], dict[str, Any]]).decode
_decode_raised = msgspec.msgpack.Decoder(Raised).decode
_decode_plain = msgspec.msgpack.Decoder().decode
NESTING_MAX = 1_000
"""How many lists, tuples and dicts of an argument may lie directly within each other. Only clients check this."""
_UNSHARED_MAX = 5_000_000
"""The size, in values, up to which a client gives each occurrence of a shared object its own copy, which is slow."""
_OBJECT_COST = 30
"""How many values a container or record adds to that size."""
_ARGUMENT_RULES = Rules(names_members=True)
_PLAIN_FORM = int(Form.PLAIN)


class Exact(msgspec.Struct, array_like=True, gc=False):
    """The arguments of a call in the exact codec."""

    names: list[str]
    table: Graph
    flattened: list[str]
    """The arguments in which a record has become a dict, for the warning. Only clients before 0.23 send such a call."""
    doubts: list[str] = []
    """The arguments with an iterator or function that the node makes anew, for the warning."""


class Request(msgspec.Struct, array_like=True, gc=False):
    """A call of a command or query, as the client sends it."""

    method: str
    arguments: msgspec.Raw
    """The arguments that the caller has given, by name, in the legacy codec; empty if `exact` has them."""
    uses: tuple[str, ...] = ()
    """The optional arguments, optional fields and subclasses in the call, which an older class would overlook."""
    codec: int = LEGACY_CODEC
    exact: Exact | None = None
    is_watched: bool = False
    """Whether a watch repeats this query. Such a query does not advance the cluster time."""
    further_uses: tuple[str, ...] | None = None
    """The names of `Schema.extras` that the call uses. None from a client before zraft 0.12, which reads no graph."""
    is_validated: bool = False
    """Whether the client has run pydantic's validators on the arguments, which those before 0.23 do not."""


decode_request = msgspec.msgpack.Decoder(Request).decode


def as_watched(request: bytes) -> bytes:
    """Return an encoded query with `is_watched` set, for a watch to repeat."""
    return encode(msgspec.structs.replace(decode_request(request), is_watched=True))


class Method:
    """A validated command or query. Encodes and decodes its arguments, and decodes its answers."""

    def __init__(self, name: str, function: Callable[..., Any], errors: Errors, namesakes: Mapping[type, str]) -> None:
        self._namesakes = namesakes
        """The unique title of each record class that shares its name with another."""
        self.name = name
        self.function = function
        self._errors = errors
        mark: Mark = getattr(function, MARK)
        self.is_command, self.since = mark
        self.annotations, self.result_annotation = signature_annotations(function)
        """The annotations of the arguments by name, and the return annotation; `Any` where there is none."""

        # The arguments and the result.
        self._shapes = {each: shape_of(annotation) for each, annotation in self.annotations.items()}
        self.secrets = {name for name, each in self.annotations.items() if has_class(type_info(each), models.is_secret)}
        """The arguments with a `SecretStr`. Their `repr` is not safe, since a model may hold a plain str there."""
        self.result_place = f"the result of {name}"
        self.result_shape = shape_of(self.result_annotation)

        # How a call is bound to the parameters, and decoded from the legacy codec.
        parameters = parameters_of(function)
        self.required = frozenset(each.name for each in parameters if each.default is each.empty)
        self._positional = sum(each.kind is not each.KEYWORD_ONLY for each in parameters)
        self._bind = msgspec.defstruct(name, [(each, Any, UNSET) for each in self.annotations], gc=False)
        """Binds the arguments of a call to their names, many times faster than `inspect` does."""
        fields = [
            (each, annotation) if each in self.required else (each, annotation, UNSET)
            for each, annotation in self.annotations.items()
        ]
        arguments = msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True, gc=False)
        # Old data: logs hold requests in the legacy codec.
        self._decode_arguments = legacy.decoder(arguments)
        self.decode_result = legacy.decoder(self.result_annotation)

        readers = {each.name: limits.Reader(self.annotations[each.name], each.default) for each in parameters}
        self.limits = {name: each.members for name, each in readers.items() if each.members}
        """The limits of pydantic on the arguments, as this class has them."""
        self.validators = {
            each.name: Validator(self.annotations[each.name], each.default)
            for each in parameters
            if not readers[each.name].is_complete
        }
        """For the arguments that need more than those limits."""

        # Which shortcuts `encode` may take.
        self._fits_msgspec = fits_msgspec(arguments)
        self._has_options = len(self.required) < len(self.annotations)
        self._takes_floats = any(float in each.scalars for each in self._shapes.values())
        """Whether an argument accepts floats, so that ints must be converted before they enter the log.

        Otherwise, under a wider annotation, an int would replay as an int.
        """
        self._is_plain = (
            self._fits_msgspec
            and not self.validators
            and all(
                not each.is_any and each.scalars <= PLAIN and len(each.scalar_annotations) == len(each.names)
                for each in self._shapes.values()
            )
        )
        """Whether msgspec alone converts and keeps all arguments."""

    # -- arguments, in a client ----------------------------------------------------------------------------------------

    def encode(self, arguments: tuple[Any, ...], options: Mapping[str, Any]) -> bytes:
        """Return the request for a call; raises `WrongArgument`.

        For speed, this and `_encode_any` write the fields of a `Request` as a tuple. Primitive arguments take a fast
        path.
        """
        if len(arguments) > self._positional:
            raise self._wrong("it has too many arguments")
        try:
            given = self._bind(*arguments, **options)
        except TypeError as error:
            raise self._wrong(str(error)) from None
        all_values = (*arguments, *options.values()) if options else arguments
        if self._is_plain and PLAIN.issuperset(map(type, all_values)):
            try:
                data = encode(given)
            except (*UNSTORABLE, RecursionError):
                return self._encode_any(asdict(given))  # That path handles a large int, and explains other errors.
            values = self.decode_legacy(data)  # This checks the types, and converts an int to a float.
            # The fields are: method, arguments, uses, codec, exact, is_watched, further_uses.
            if self._has_options or self._takes_floats:
                return encode((self.name, values, self._uses(values, ())[0], EXACT_CODEC, None, False, ()))
            return encode((self.name, msgspec.Raw(data), (), EXACT_CODEC, None, False, ()))
        return self._encode_any(asdict(given))

    def _encode_any(self, given: dict[str, Any]) -> bytes:
        """Return the request for arguments of any type: in plain MessagePack if that keeps them, else as `Exact`."""
        if self.validators:
            given = self._validated(given)
        mark = (True,) if self.validators else ()  # `Request.is_validated`, which other calls need not carry.
        converter = Converter()
        values = self._converted(given, converter)
        if converter.is_simple and self._fits_msgspec and (data := _legacy_bytes(values)) is not None:
            uses, further = self._uses(values, converter.records)
            return encode((self.name, data, uses, EXACT_CODEC, None, False, further, *mark))
        try:
            roots = [(name, value, self._shapes[name]) for name, value in values.items()]
            table, writer = checked.write(roots, takes_sets=not self.is_command, rules=_ARGUMENT_RULES)
        except Refused as error:
            raise self._wrong(str(error)) from None
        for path, kind in writer.flattened.items():
            raise self._wrong(
                f"the {kind.__name__} in {path} would become a dict; name its class in the annotation, or pass a dict"
            )
        for (name, value), columns in zip(values.items(), table.values, strict=True):
            if (len(columns) > NESTING_MAX or isinstance(table, Graph)) and size_of(value).nesting > NESTING_MAX:
                raise self._wrong(
                    f"{name} is nested more than {NESTING_MAX:,} deep; use a flat list, or a chain of records"
                )
        uses, further = self._uses(values, writer.records)
        # The paths of iterators and functions, which may not come back the same.
        doubts = [path for path, what in writer.doubts.items() if what != CACHE] if writer.doubts else []
        exact = list(values), table, (), _arguments_of(doubts)  # The fields of `Exact`.
        if writer.has_urls:
            needed_codec = URLS
        elif writer.needs_current or not self._fits_msgspec:
            needed_codec = GRAPHS
        else:
            needed_codec = EXACT
        return encode((self.name, {}, [needed_codec, *uses], EXACT_CODEC, exact, False, further, *mark))

    def _validated(self, given: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments as pydantic's validators leave them; raises `WrongArgument`."""
        for name, validator in self.validators.items():
            if (value := given[name]) is UNSET:
                continue
            try:
                if not validator.takes_any_input:
                    value = Converter().convert(value, self._shapes[name], name)
                given[name] = validator.validated(value)
            except Misfit as error:
                raise self._wrong(str(error)) from error.__cause__
            except ValueError as error:  # The whole text of pydantic's error would show the value.
                is_invalid = validation_errors.is_validation_error(type(error))
                why = validation_errors.arguments_of(error)[1][0][2] if is_invalid else error
                raise self._wrong(f"{why} - at `{name}`") from None
        return given

    def _converted(self, given: dict[str, Any], converter: Converter) -> dict[str, Any]:
        """Return the given arguments, converted to their annotated types; raises `WrongArgument`."""
        values = {name: value for name, value in given.items() if value is not UNSET}
        if missing := self.required - values.keys():
            raise self._wrong(f"Object missing required argument `{min(missing)}`")
        try:
            return {name: converter.convert(value, self._shapes[name], name) for name, value in values.items()}
        except Misfit as error:
            raise self._wrong(str(error)) from error.__cause__

    def _uses(
        self, values: dict[str, Any], records: Iterable[tuple[Record, Sequence[Any], Any]]
    ) -> tuple[list[str], list[str]]:
        """Return the optional schema parts that a call uses, as `Request.uses` and `Request.further_uses`."""
        if not (records or self._has_options):
            return [], []
        uses = {argument_name(self.name, name) for name in values.keys() - self.required}
        further = set()
        for record, objects, column in records:  # `column` is None for the records that a `Converter` has noted.
            if record.is_subclass:
                uses.add(subclass_name(record.kind))
            elif column is not None and not record.is_array and column.shape.is_later(record):
                # Only its name tells this record from an earlier member of its union.
                uses.add(record_name(record.kind.__name__))
            if record.is_array:  # A schema does not name the fields of an array-like Struct.
                continue
            for field in record.fields.values():
                if not (field.required or all(is_default(field, getattr(each, field.name, UNSET)) for each in objects)):
                    uses.add(field_name(record.kind, field))
                    if record.kind in self._namesakes:
                        further.add(f"{self._namesakes[record.kind]}.{field.encode_name}")
        return sorted(uses), sorted(further)

    # -- arguments, on a node ------------------------------------------------------------------------------------------

    def decode_legacy(self, data: bytes | msgspec.Raw) -> dict[str, Any]:
        """Decode arguments from the legacy codec, by name; raises `WrongArgument`."""
        try:
            given = asdict(self._decode_arguments(data))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise self._wrong(str(error).replace("`$.", "`").replace(" field ", " argument ")) from None
        return {name: value for name, value in given.items() if value is not UNSET} if self._has_options else given

    def decode_exact(self, exact: Exact) -> dict[str, Any]:
        """Decode arguments from the exact codec, by name; raises `WrongArgument`."""
        if unknown := [name for name in exact.names if name not in self._shapes]:
            raise self._wrong(f"Object contains unknown argument `{unknown[0]:.60}`")
        roots = [(name, self._shapes[name]) for name in exact.names]
        try:
            values = read(exact.table, roots, takes_sets=not self.is_command)
        except Unreadable as error:
            raise self._wrong(str(error)) from None
        return self._converted(dict(zip(exact.names, values, strict=True)), Converter())

    def check(self, arguments: dict[str, Any], enabled: limits.Limits) -> None:
        """Raise `WrongArgument` if decoded arguments violate the limits."""
        for name, members in enabled.items():
            if name in arguments and (why := limits.violation(arguments[name], members, name)):
                # Unlike `_wrong`, this lists no parameters: a replay must give the same text after the class has more.
                raise WrongArgument(f"{WRONG_CALL} {self.name}: {why}")

    def _wrong(self, why: str) -> WrongArgument:
        return WrongArgument(f"{WRONG_CALL} {self.name}({', '.join(self.annotations)}): {why}")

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
                return self._result(decode_graph(value))
            if not form:  # The legacy codec has an empty text in front of a result.
                return self._legacy_result(value)
            error = self._exception(form, value)
        except (msgspec.MsgspecError, ValueError, TypeError, IndexError) as failure:
            kind = OutcomeUnknown if self.is_command else Unavailable
            raise kind(f"{self._carried_out}, but its answer cannot be read: {failure}") from failure
        raise error

    def _result(self, written: Graph) -> Any:
        """Decode a result in the exact codec.

        The graph of a command's result has merged equal objects, which the caller may want to change one by one. So
        they are separated again, by encoding the result as a tree, unless it is too large for that.
        """
        roots = [(self.result_place, self.result_shape)]
        (result,) = read(written, roots, takes_sets=not self.is_command)
        if not (written.pools and self.is_command):
            return result
        size = size_of(result)
        if size.values + _OBJECT_COST * size.objects > _UNSHARED_MAX:
            return result
        rules = Rules(expanded_max=_UNSHARED_MAX)
        root = (self.result_place, result, self.result_shape)
        tree = checked.write([root], is_strict=False, has_links=False, rules=rules)[0]
        return read(tree, roots)[0]

    @property
    def _carried_out(self) -> str:
        if self.is_command:
            return f"the command {self.name} was carried out"
        return f"the query {self.name} was answered, and has changed nothing"

    def _legacy_result(self, value: msgspec.Raw) -> Any:
        """Decode a result from an older cluster. A result that does not fit its annotation comes in plain types."""
        try:
            return self.decode_result(value)
        except msgspec.ValidationError:
            return _decode_plain(value)

    def _exception(self, form: str | int, value: msgspec.Raw) -> Exception:
        """Return the exception to raise for an answer that is not a result."""
        if form == Form.UNSENT:
            return MachineFailed(f"{self._carried_out}, but {_decode_plain(value)}")
        if form == Form.RAISED:
            raised = _decode_raised(value)
            name = raised.classes[0]
            known = self._errors.read(raised)
            lacking = InvalidRequest(f"{self.name} raised {name}, which the class of this program lacks")
            return lacking if known is None else known
        if not isinstance(form, str):
            raise TypeError(f"it has the form {form}, which this version of zraft does not know")
        args, attributes = _decode_exception(value)
        if form not in self._errors.declared:
            return InvalidRequest(f"{self.name} raised {form}{tuple(args)}, which the class of this program lacks")
        return rebuilt(self._errors.declared[form], args, attributes)


def _arguments_of(paths: Iterable[str]) -> list[str]:
    """Return the names of the arguments with which these dotted paths begin."""
    return sorted({path.partition(".")[0] for path in paths}) if paths else []


def _legacy_bytes(values: dict[str, Any]) -> msgspec.Raw | None:
    """Return arguments in plain MessagePack; None if that cannot encode them."""
    try:
        return msgspec.Raw(encode(values))
    except (*UNSTORABLE, RecursionError):
        return None


class Interface:
    """The methods, exceptions and records of a validated `Replicated` class, for clients and nodes."""

    def __init__(self, kind: type[Replicated]) -> None:
        self.name = kind.__name__.lower()
        """The name of the state machine, unless the configuration gives another."""
        self.errors = Errors(kind, declared_in(kind))
        signatures = [
            signature_annotations(each) for each in marked_in(kind).values() if getattr(each, MARK).is_command
        ]
        self.annotations = [
            kind,
            *(annotation for arguments, result in signatures for annotation in (result, *arguments.values())),
        ]
        """The class itself, and the argument and return annotations of its commands."""
        self.records: Records = {
            record: each for annotation in self.annotations for record, each in records_in(annotation).items()
        }
        self.namesakes = titles_of_namesakes(self.records)
        """A unique title for each record class that shares its name with another."""
        self.methods = {name: Method(name, each, self.errors, self.namesakes) for name, each in marked_in(kind).items()}

    @property
    def commands(self) -> Iterable[Method]:
        """The methods that change the state."""
        return [each for each in self.methods.values() if each.is_command]


@functools.cache
def interface_of(kind: type[Replicated]) -> Interface:
    """Validate a `Replicated` class, and return its cached `Interface`.

    Raises
    ------
    ConfigError
        The class cannot be replicated; with one line for each mistake, and its fix.
    """
    if not (isinstance(kind, type) and issubclass(kind, Replicated)):
        raise ConfigError(f"{kind!r} is not a subclass of zraft.Replicated")
    check(kind)
    return Interface(kind)
