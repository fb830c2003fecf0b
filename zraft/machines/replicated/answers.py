"""The answer to a call: how a node writes a result or a declared exception, and how a client reads it.

An answer is an array of a tag and a payload. In the exact codec, the tag is a `Form`. In the `legacy` codec it is a
text: empty for a result, or else the name of an exception, whose payload is ``[args, attributes]``.

Nodes compare the bytes of answers, so those must not depend on which objects are shared. So a result has no `Links`,
the codec's note of which copies are one object. Where a command's result is written as a `Graph`, which has each large
object once, all equal objects are merged into one.

A *shape* is a compiled annotation. A value is *flattened* if it arrives in plain types, such as a dataclass as a dict.
"""

import sys
import typing
from collections.abc import Container, Iterable, Mapping
from contextlib import suppress
from enum import IntEnum
from types import MemberDescriptorType
from typing import Any

import msgspec

from zraft.machines import validation_errors
from zraft.machines.old_data import legacy
from zraft.machines.replicated.annotations import has_class, mistakes_in
from zraft.machines.replicated.codec import checked
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.records import Attribute
from zraft.machines.replicated.codec.scalars import is_url_or_secret
from zraft.machines.replicated.codec.shapes import ANY, Shape, shape_of
from zraft.machines.replicated.codec.sharing import require_size
from zraft.machines.replicated.codec.table import CURRENT, Graph, Refused, Rules, encode
from zraft.machines.replicated.family import subclasses_of
from zraft.machines.replicated.names import subclass_name
from zraft.machines.replicated.type_info import ANNOTATION_ERRORS, fits_msgspec, type_info

decode_graph = msgspec.msgpack.Decoder(Graph).decode


class Form(IntEnum):
    """The tag at the start of an encoded answer, which says what its payload is."""

    PLAIN = 1
    """A result that MessagePack keeps as it is."""
    TABLE = 2
    """A result in the exact codec: a `Table` or a `Graph`."""
    RAISED = 3
    """The payload is a declared exception, as a `Raised`."""
    UNSENT = 4
    """The payload is a message that says why the result could not be encoded without loss."""


def is_exception(answer: bytes) -> bool:
    """Return whether an answer in the exact codec is a declared exception."""
    return answer.startswith(bytes([0x92, Form.RAISED]))  # 0x92 begins an array of two.


class Part(msgspec.Struct, array_like=True):
    """An argument or attribute of an exception."""

    annotated_as: str
    """The name of the attribute or parameter whose annotation decodes the value; empty for `Any`."""
    value: msgspec.Raw
    """The encoded value: a `Table` or a `Graph`."""


class Raised(msgspec.Struct, array_like=True):
    """A declared exception, as a node sends it to the client."""

    classes: list[str]
    """The names of the exception's class and then of its bases."""
    args: list[Part]
    attributes: dict[str, Part]
    notes: list[str]
    """Notes for the exception, about values that lost their types in encoding."""


class Errors:
    """Encodes and decodes the exceptions that a class declares in `errors`, and their subclasses."""

    def __init__(self, owner: type, declared: Iterable[type[Exception]]) -> None:
        self.declared = {each.__name__: each for each in declared}
        self._package = _package_of(owner)
        self._shapes: dict[tuple[type, Rules], dict[str, Shape]] = {}
        self._by_name: dict[str, type] = dict(self.declared)

    def own_subclasses(self) -> list[type]:
        """Return the exception subclasses that belong to the schema: not a library's subclasses of a built-in one."""
        return [each for name, each in self._subclasses().items() if name == each.__name__]

    def _subclasses(self) -> dict[str, type]:
        """Return the subclasses of all declared exceptions, by the name under which each is sent."""
        found = {}
        for base in self.declared.values():
            for name, kind in subclasses_of(base, self._name_of).items():
                if name not in self.declared:
                    found[name] = kind
        return found

    def _name_of(self, kind: type) -> str:
        """Return the name under which an exception class is sent.

        It includes the module only for a library's subclass of a built-in exception, which is not part of the schema.
        """
        bases = [each for each in kind.__mro__ if self.declared.get(each.__name__) is each]
        is_own = _package_of(kind) == self._package or any(_package_of(e) not in sys.stdlib_module_names for e in bases)
        return kind.__name__ if is_own or kind in bases else f"{kind.__module__}.{kind.__name__}"

    # -- on a node -----------------------------------------------------------------------------------------------------

    def write(
        self,
        error: Exception,
        declared: list[type],
        enabled: Container[str] | None,
        left_out: Container[Attribute],
        rules: Rules,
    ) -> tuple[Raised, dict[str, type]]:
        """Encode a declared exception; also return, by path, the types of its values that do not round-trip.

        A subclass that is not in `enabled` counts as its base, as on the nodes that lack it. None enables all names.
        """
        # The error's class and its bases up to the declared ones, the nearest first. It is sent as ``kinds[0]``.
        family = [each for each in type(error).__mro__ if issubclass(each, tuple(declared))]
        kinds = [each for each in family if self._is_enabled(each, declared, enabled)]
        raised = Raised([self._name_of(each) for each in kinds], [], {}, [])
        shapes = self._shapes_of(kinds[0], rules)
        flattened = dict[str, type]()

        def part(name: str, value: Any, annotated: Iterable[str]) -> Part:
            """Encode a value under the first annotation that fits, else under `Any`, else as a plain stand-in."""
            for annotation in (*annotated, ""):  # The empty name stands for `Any`.
                roots = [(f"{kinds[0].__name__}.{name}", value, shapes.get(annotation, ANY))]
                try:
                    written, writer = checked.write(roots, left_out=left_out, has_links=False, rules=rules)
                    require_subclasses(writer.records, enabled)
                except Refused as why:
                    refusal = why
                    continue
                flattened.update(writer.flattened)
                return Part(annotation, msgspec.Raw(encode(written)))
            stand_in = _stand_in(value)
            flattened[refusal.path] = type(value)
            if stand_in != _placeholder(value):
                raised.notes.append(f"{refusal}; it has arrived in plain types")
            plain_table = checked.write([(name, stand_in, ANY)], has_links=False, rules=rules)[0]
            return Part("", msgspec.Raw(encode(plain_table)))

        has_details = rules.is_current and validation_errors.is_validation_error(type(error))
        arguments = validation_errors.arguments_of(error) if has_details else error.args
        # An argument has no name, so it may fit any annotation. An attribute tries only that of its own name.
        raised.args = [part("args", each, shapes) for each in arguments]
        raised.attributes = {
            name: part(name, each, {name} & shapes.keys()) for name, each in _attributes(error).items()
        }
        return raised, flattened

    def _is_enabled(self, kind: type, declared: list[type], enabled: Container[str] | None) -> bool:
        """Return whether an exception class may be sent. A library's class is in no schema, so it always may."""
        is_foreign = self._name_of(kind) != kind.__name__
        return enabled is None or kind in declared or is_foreign or subclass_name(kind) in enabled

    def _shapes_of(self, kind: type, rules: Rules = CURRENT) -> dict[str, Shape]:
        """Return the shapes of an exception's annotated attributes and parameters that `rules` allow, by name."""
        if (kind, rules) not in self._shapes:
            shapes = {
                name: shape_of(each)
                for name, each in annotations_in(kind).items()
                if (rules.is_current or fits_msgspec(each))
                and (rules.has_urls or not has_class(type_info(each), is_url_or_secret))
            }
            self._shapes[kind, rules] = {name: each for name, each in shapes.items() if not each.is_any}
        return self._shapes[kind, rules]

    # -- in a client ---------------------------------------------------------------------------------------------------

    def read(self, raised: Raised) -> Exception | None:
        """Decode an exception as the nearest class that this program has; None if it has none. Raises `Unreadable`."""
        if raised.classes[0] not in self._by_name:
            self._by_name = self._subclasses() | self.declared
        name = next((each for each in raised.classes if each in self._by_name), None)
        if name is None:
            return None
        shapes = self._shapes_of(self._by_name[name])

        def value(part: Part) -> Any:
            return read(decode_graph(part.value), [(name, shapes.get(part.annotated_as, ANY))])[0]

        attributes = {key: value(each) for key, each in raised.attributes.items()}
        error = rebuilt(self._by_name[name], list(map(value, raised.args)), attributes)
        for note in raised.notes:
            error.add_note(note)
        if name != raised.classes[0]:
            error.add_note(f"the node has raised the subclass {raised.classes[0]}, which this program has not imported")
        return error


def annotations_in(kind: Any) -> dict[str, Any]:
    """Return the usable annotations of an exception's attributes, and of the parameters of its `__init__`."""
    try:
        annotations = typing.get_type_hints(kind.__init__) | typing.get_type_hints(kind)
    except ANNOTATION_ERRORS:  # Then its values are encoded as under `Any`, which reports what is lost.
        return {}
    return {name: each for name, each in annotations.items() if name != "return" and not any(mistakes_in(each, name))}


def require_subclasses(records: Iterable[tuple[Any, Any, Any]], enabled: Container[str] | None) -> None:
    """Raise `Refused` if `records`, from a `Writer`, have a subclass that is not enabled, so some node may lack it."""
    for record, _, place in records:
        if enabled is not None and record.is_subclass and subclass_name(record.kind) not in enabled:
            why = "is not in force; import it in the module of the class, on all nodes"
            raise Refused(place.path, f"holds {subclass_name(record.kind)}, which {why}")


def rebuilt(kind: Any, args: list[Any], attributes: Mapping[str, Any]) -> Exception:
    """Create an exception without calling its `__init__`, which may take other arguments."""
    if validation_errors.is_validation_error(kind):
        return validation_errors.validation_error(*args)
    try:
        error: Exception = kind.__new__(kind, *args)
    except TypeError:  # Its `__new__` takes other arguments too.
        error = _without_new(kind)
    vars(BaseException)["args"].__set__(error, tuple(args))
    slots = _slots(type(error))
    for name, value in attributes.items():
        if name not in slots:
            vars(error)[name] = value
        elif getattr(error, name, None) != value:  # Some cannot be set, and follow from the arguments.
            slots[name].__set__(error, value)
    return error


def _without_new(kind: Any) -> Exception:
    """Instantiate an exception class without its own `__new__`; if that fails, instantiate its nearest base."""
    for made in kind.__mro__:
        for maker in made.__mro__:
            with suppress(TypeError):
                if isinstance(error := maker.__new__(made), Exception):
                    return error
    raise AssertionError("Exception itself takes no arguments")


def _attributes(error: Exception) -> dict[str, Any]:
    """Return the attributes of an exception, including slots such as the `filename` of an OSError."""
    held = {name: getattr(error, name, None) for name in _slots(type(error))}
    return {name: value for name, value in held.items() if value is not None} | vars(error)


def _slots(kind: type) -> dict[str, Any]:
    """Return the slot descriptors of an exception class, by name."""
    members = {name: each for base in reversed(kind.__mro__) for name, each in vars(base).items()}
    # The slots of an AttributeError are not sent, since they hold the whole object at fault.
    is_kept = not issubclass(kind, AttributeError | BaseExceptionGroup)
    return {
        name: member
        for name, member in members.items()
        if is_kept and isinstance(member, MemberDescriptorType) and name[:2] != "__"
    }


def _stand_in(value: Any) -> Any:
    """Convert a value to built-in types deterministically; fall back to a placeholder with its type's name."""
    try:
        require_size("", value, checked.ANSWER_VALUES_MAX, "")
        return legacy.sendable(msgspec.to_builtins(value, builtin_types=(bytes,), order="deterministic"))
    except TypeError, ValueError, RecursionError:
        return _placeholder(value)


def _placeholder(value: Any) -> str:
    return f"<{type(value).__name__}>"


def _package_of(kind: type) -> str:
    return kind.__module__.partition(".")[0]
