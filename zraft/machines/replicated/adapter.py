"""The state machine that a node makes of a `Replicated` class.

**During a rolling upgrade of the class**, this node may have commands, arguments, fields and subclasses that other
nodes lack. It behaves like those nodes until the new schema is enabled: it refuses the calls that use the new parts,
and leaves the new fields out of its answers and snapshots. When a field is enabled, it begins with its default on every
node, whatever a newer class has written into it before.

The exact codec is enabled in the same way. Until then commands, snapshots and digests follow the `legacy` rules. Until
graphs and the newer types are enabled, the `Rules` of zraft 0.11 apply.

Terms:

* The *exact* codec round-trips a value or refuses it. The *legacy* codec is plain MessagePack, which loses some types.
* A *graph* is the exact codec's format since zraft 0.12, in which a large shared object is written only once.
* A *shape* is a compiled annotation. A *root* is a top-level value to encode, with its name and its shape.
* A *record* is a Struct, dataclass or model. It is *flattened* if it is stored as a dict, for lack of an annotation.
  It is *kept* if the state has it under `Any`, and the user's own modules have its class on all nodes.
* A *doubt* is an iterator, function or cache, of which the codec cannot tell whether it round-trips.
"""

import gc
import re
import reprlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from copy import copy
from functools import cache
from itertools import chain
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

import msgspec

from zraft.errors import InvalidRequest, UnfitMachine, WrongArgument
from zraft.machines.failures import MissingZone
from zraft.machines.machine import Applied, schema_not_enabled
from zraft.machines.old_data import legacy
from zraft.machines.replicated import limits, snapshots
from zraft.machines.replicated.annotations import PLAIN, copy_defaults, reset
from zraft.machines.replicated.answers import Form, require_subclasses
from zraft.machines.replicated.base import AT, Replicated
from zraft.machines.replicated.codec import checked
from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.convert import Converter
from zraft.machines.replicated.codec.doubts import CACHE, is_frozen
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.scalars import missing_zones, zone_keys
from zraft.machines.replicated.codec.shapes import Record, shape_of
from zraft.machines.replicated.codec.sharing import long_texts, require_size, size_of
from zraft.machines.replicated.codec.table import Refused, Rules, Table, encode
from zraft.machines.replicated.codec.writer import Writer
from zraft.machines.replicated.default_dicts import DefaultDicts, forget_read_keys
from zraft.machines.replicated.flat_warning import DOUBTED, PLACES_MAX, UNVALIDATED, FlatWarning, described
from zraft.machines.replicated.interface import (
    EXACT_CODEC,
    LEGACY_CODEC,
    Method,
    Request,
    decode_request,
    interface_of,
)
from zraft.machines.replicated.names import command_name, error_name, kept_name, limits_in, record_name
from zraft.machines.replicated.offer import Offer
from zraft.machines.replicated.query_time import QueryPlace
from zraft.machines.schemas import EXACT, GRAPHS, MASK, URLS
from zraft.raft.types import Schema

CHUNK_BYTES = 100 << 10
_PLAIN_FORM = int(Form.PLAIN)
_ZONE = re.compile(r"[\w+-]+(/[\w+-]+)*", re.ASCII)
"""Matches well-formed time zone names. No host has a time zone of another form."""
_SHORT = reprlib.Repr()
_SHORT.maxstring = 60
_SHORT.maxother = 60

_SHOWN_MAX = 200
"""An argument with more objects than this is shown by its type: the `repr` of a record has no limit."""

# How answers and snapshots are encoded.
_COMMAND_RULES = Rules(is_canonical=True)
_QUERY_RULES = Rules(names_members=True)
# Old data: the rules for the logged calls of a client, and for a cluster, before zraft 0.12.
_OLD_CLIENT_RULES = Rules(expanded_max=checked.ANSWER_VALUES_MAX)
_OLD_ANSWER_RULES = Rules(is_current=False, expanded_max=checked.ANSWER_VALUES_MAX)
_OLD_SNAPSHOT_RULES = Rules(is_current=False, expanded_max=checked.STATE_VALUES_MAX)


@contextmanager
def _without_collector() -> Iterator[None]:
    """Pause the garbage collector, which would scan a growing state again and again."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class Adapter:
    """The `StateMachine` for an object of a `Replicated` class.

    Until `follow` gives it the cluster's schema, all of the class counts as enabled.

    Raises
    ------
    ConfigError
        The class cannot be replicated.
    """

    def __init__(self, kind: type[Replicated]) -> None:
        self.interface = interface_of(kind)
        self.offer = Offer(kind)
        self.schema = self.offer.schema
        self._kind = kind
        self._shape = shape_of(kind)
        self._default_dicts = DefaultDicts(self.offer.records)
        self._is_compared = False
        """Whether this is a copy from `as_compared`."""
        # Old data: reads and writes the state below feature level 6.
        self._legacy = legacy.Snapshots(kind, self.offer.annotated)
        self.flat_warning = FlatWarning()
        """The places where records were flattened to dicts."""
        self.doubt_warning = FlatWarning(DOUBTED)
        """The places with iterators, functions or caches, which a restart creates again."""
        self.validator_warning = FlatWarning(UNVALIDATED)
        """The calls whose client has not run the validators of their arguments."""
        self.refuses_doubts = False
        """Whether a snapshot fails, not just warns, for state that a restart recreates; for tests and the simulator."""
        self.has_read_time = False
        """Whether the last query has read ``self.at.time_ms``, and was not repeated by a watch."""
        self.awaits_migration = False
        """Old data: whether the state comes from the legacy codec, so that nodes may differ; see `migration`."""
        self.is_exact = True
        """Whether the exact codec is enabled. Old data: below feature level 6, the legacy codec is used instead."""
        # This sets the attributes that say what is enabled; that method describes them.
        self._enable_schema(self.schema)
        self.state: Replicated = self._first_state()
        """The replicated state: the instance of the user's class."""

    def _first_state(self) -> Any:
        """Return the state of a new cluster. It shares nothing with the class or its module."""
        if not self.is_exact:
            return self._legacy.restored(self._kind(), self._left_out)
        name = self._kind.__name__
        state = self._kind()
        copy_defaults(state)  # The class may have a __post_init__ of its own.
        state = Converter(keeps_ints=True).convert(state, self._shape, name)
        try:
            table, writer = checked.write([(name, state, self._shape)], always_compares=True)
        except Refused:
            return state  # The class loads all the same, and its first snapshot says what is wrong.
        if writer.flattened:  # Reading it back would turn records into dicts.
            return state
        return read(table, [(name, self._shape)])[0]

    # -- calls ---------------------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Apply a committed command by calling its method; return the encoded result or declared exception."""
        request = self._request(command)
        method = self._commands.get(request.method)
        if method is None:
            raise schema_not_enabled(command_name(request.method))
        # The request lists the optional parts of the schema that it needs. All of them must be enabled.
        for name in request.uses:
            if name not in self._names:
                raise schema_not_enabled(name)
        for name in request.further_uses or ():
            if name not in self._names and record_name(name.partition(".")[0]) in self._names:
                raise schema_not_enabled(name)
        if AT.get(None) is not at:
            AT.set(at)
        codec = request.codec if self.is_exact else LEGACY_CODEC
        return self._call(method, request, codec)

    def query(self, query: bytes) -> bytes:
        """Answer a query. Nodes need not agree on its bytes, so its codec need not be enabled."""
        self.has_read_time = False
        request = self._request(query)
        method = self.interface.methods.get(request.method)
        if method is None or method.is_command:
            raise InvalidRequest(f"the class {self._kind.__name__} on this node has no query {request.method}")
        if method.since > self._version:
            raise schema_not_enabled(f"version {method.since}")
        reads_before = QueryPlace.time_reads[0]  # A counter of the reads of ``self.at.time_ms``.
        mappings = self._default_dicts.of(self.state)
        sizes = list(map(len, mappings))
        try:
            return self._call(method, request, request.codec)
        finally:
            forget_read_keys(mappings, sizes)
            self.has_read_time = QueryPlace.time_reads[0] != reads_before and not request.is_watched

    def stand_at(self, at: Applied) -> None:
        """Set the log position and cluster time that the next queries see as ``self.at``."""
        AT.set(QueryPlace.of(at))

    def _request(self, data: bytes) -> Request:
        try:
            return decode_request(data)
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            raise InvalidRequest("not a call of a method of a replicated class; use client.machine()") from None

    def _call(self, method: Method, request: Request, codec: int) -> bytes:
        """Decode the arguments, call the method, and encode its result or declared exception in `codec`."""
        is_plain = codec == LEGACY_CODEC or (codec == EXACT_CODEC and request.exact is None)
        arguments = method.decode_legacy(request.arguments) if is_plain else self._exact_arguments(method, request)
        if method.validators and not request.is_validated:
            self.validator_warning.note_call(f"a call of {method.name}")
        if enabled := self._limits.get(method.name):
            method.check(arguments, enabled)
        try:
            result = method.function(self.state, **arguments)
        except MemoryError:
            raise  # It depends on the node, so it is no answer, even if the class declares Exception.
        except Exception as error:
            if isinstance(error, ZoneInfoNotFoundError) and self._stops_for_zones(method, request) and not zone_keys():
                zone_name = str(error.args[0]).rpartition(" ")[2]  # The message ends with the name.
                raise MissingZone(zone_name) from error
            declared = [each for each in type(error).__mro__ if self._is_declared(each, method)]
            if not declared:
                raise
            if codec == LEGACY_CODEC:
                return encode((declared[0].__name__, legacy.exception_contents(error)))
            return self._raised(method, error, declared, self._rules(method, request))
        if type(result) is QueryPlace:
            result = result.plain()
        if codec == LEGACY_CODEC:  # Old data: a logged request is answered in its own codec, also if it raises.
            return self._legacy_answer(method, result)
        if type(result) in PLAIN:
            try:
                return encode((_PLAIN_FORM, result))
            except OverflowError, UnicodeEncodeError:
                # The full codec can store a large int, and explains what is wrong with a str.
                return self._answer(method, result, self._rules(method, request))
        return self._answer(method, result, self._rules(method, request))

    def _rules(self, method: Method, request: Request) -> Rules:
        """Return the rules for encoding an answer, so that the client can read it and all nodes agree on it."""
        if method.is_command and not self._has_graphs:
            return _OLD_ANSWER_RULES
        is_old_client = request.further_uses is None
        if is_old_client:
            rules = _OLD_CLIENT_RULES
        elif method.is_command:
            rules = _COMMAND_RULES
        else:
            rules = _QUERY_RULES
        return rules if URLS in self._names else _without_urls(rules)

    def _stops_for_zones(self, method: Method, request: Request) -> bool:
        """Return whether a missing time zone stops this node.

        Old data: in a log of zraft 0.11 it does not. Such a command was refused then, so a replay must refuse it too.
        """
        return method.is_command and (self._has_graphs or request.further_uses is not None)

    def missing_zone(self, commands: list[bytes]) -> str:
        """Return a time zone that the commands use and this host lacks, or "". A leader appends no such command."""
        if b"time" not in b"".join(commands):  # An encoded column of times has that word in its kind.
            return ""
        for command in commands:
            with suppress(InvalidRequest):  # All nodes refuse that command.
                if zones := _missing_zones(self._request(command)):
                    return zones[0]
        return ""

    def methods_of(self, commands: list[bytes]) -> Iterator[str]:
        """Yield the name of the method that each command calls."""
        for command in commands:
            with suppress(InvalidRequest):  # All nodes refuse that command.
                yield self._request(command).method

    def _exact_arguments(self, method: Method, request: Request) -> dict[str, Any]:
        """Decode the arguments in the exact codec, and note warnings about those that did not round-trip."""
        if request.codec != EXACT_CODEC or request.exact is None:
            raise InvalidRequest(f"the request has codec {request.codec}, which needs a newer zraft on the nodes")
        try:
            arguments = method.decode_exact(request.exact)
        except WrongArgument as error:
            if self._stops_for_zones(method, request):
                zones = list(filter(_ZONE.fullmatch, _missing_zones(request)))
                if zones:
                    raise MissingZone(zones[0]) from error
            raise
        for name in arguments.keys() & request.exact.doubts:
            self.doubt_warning.note_call(f"an iterator or function in the argument {name} of {method.name}")
        for name in arguments.keys() & request.exact.flattened:
            self.flat_warning.note_call(f"a record in the argument {name} of {method.name}")
        return arguments

    def _is_declared(self, kind: type[BaseException], method: Method) -> bool:
        """Return whether the class declares this exception in `errors`. For a command, it must also be enabled."""
        is_known = not method.is_command or error_name(kind) in self._names
        return is_known and self.interface.errors.declared.get(kind.__name__) is kind

    def _raised(self, method: Method, error: Exception, declared: list[type], rules: Rules) -> bytes:
        """Encode a declared exception as an answer."""
        # Only a command's answer is limited to what is enabled. None stands for all names.
        names, left_out = (self._names, self._left_out) if method.is_command else (None, ())
        raised, flattened = self.interface.errors.write(error, declared, names, left_out, rules)
        if flattened:
            self.flat_warning.note_call(described(flattened))
        return encode((Form.RAISED, raised))

    def _answer(self, method: Method, result: Any, rules: Rules) -> bytes:
        """Encode a result in the exact codec. If it would not round-trip, the answer has the reason instead."""
        if rules.is_current and _is_flat(result):
            with suppress(OverflowError, UnicodeEncodeError):  # As for a plain result.
                return encode((_PLAIN_FORM, result))
        roots = [(method.result_place, result, method.result_shape)]
        left_out = self._left_out if method.is_command else ()
        try:
            table, writer = checked.write(
                roots,
                is_strict=False,
                takes_sets=not method.is_command,
                left_out=left_out,
                has_links=False,
                rules=rules,
            )
            require_subclasses(writer.records, self._names if method.is_command else None)
        except Refused as refusal:
            return encode((Form.UNSENT, str(refusal)))
        if writer.flattened:
            self.flat_warning.note_call(described(writer.flattened))
        return encode((Form.TABLE, table))

    def _legacy_answer(self, method: Method, result: Any) -> bytes:
        if type(result) is method.result_annotation and type(result) in PLAIN:
            return encode(("", result))
        require_size(method.result_place, result, checked.ANSWER_VALUES_MAX, checked.UPGRADE)
        data = legacy.encode(result)
        try:
            result = method.decode_result(data)  # So 0 for a float is 0.0, as on a node that has restored it.
        except msgspec.ValidationError:
            return encode(("", msgspec.Raw(data)))
        return legacy.encode(("", self._legacy.enabled(result, self._left_out) if method.is_command else result))

    def describe(self, command: bytes) -> str:
        """Format a command as a Python call, with abbreviated arguments."""
        request = self._request(command)
        method = self.interface.methods.get(request.method)
        if request.exact is None:
            data = request.arguments
            arguments = msgspec.msgpack.decode(data) if method is None else method.decode_legacy(data)
        elif method is None:
            return self.describe_sizes(command)
        else:
            arguments = method.decode_exact(request.exact)
        secrets = () if method is None else method.secrets
        shown = (f"{name}={MASK if name in secrets else _shown(value)}" for name, value in arguments.items())
        return f"{request.method}({', '.join(shown)})"

    def describe_sizes(self, command: bytes) -> str:
        """Format a command as a call, with the size of each argument in place of its value."""
        request = self._request(command)
        if request.exact is None:
            arguments = msgspec.msgpack.decode(request.arguments, type=dict[str, msgspec.Raw])
            sizes = {name: len(value) for name, value in arguments.items()}
        else:
            columns = zip(request.exact.names, request.exact.table.values, strict=True)
            sizes = {name: len(encode(each)) for name, each in columns}
        return f"{request.method}({', '.join(f'{name}: {size} B' for name, size in sizes.items())})"

    # -- snapshots -----------------------------------------------------------------------------------------------------

    def snapshot(self) -> Iterator[bytes]:
        """Serialize the state in chunks. Raises TypeError if it would not round-trip: the log must be kept then."""
        if self.is_exact:
            head, data = self._written()
        else:
            head, data = self._legacy.write(self.state, self._left_out)
        chunks = (data[start : start + CHUNK_BYTES] for start in range(0, len(data), CHUNK_BYTES))
        return chain([head] if head else [], chunks)

    @_without_collector()
    def _written(self) -> tuple[bytes, bytes]:
        """Return the header and the body of a snapshot in the exact codec."""
        table, writer = self._table()
        require_subclasses(writer.records, self._names)
        if writer.doubts and self.refuses_doubts:
            raise Refused(self._kind.__name__, DOUBTED.format(described(writer.doubts)))
        head = snapshots.Head(
            table.links, described(writer.flattened), self.awaits_migration, described(_doubts(writer))
        )
        self.doubt_warning.note_state(head.doubted)
        # A digest also flattens the records that a snapshot keeps, which is no reason to warn.
        lost = {path: kind for path, kind in writer.flattened.items() if not (self._is_compared and kind in self._kept)}
        if lost or not writer.flattened:
            self.flat_warning.note_state(described(lost))
        return snapshots.written(head, table, is_current=self._has_graphs)

    def _table(self) -> tuple[Table, Writer]:
        """Encode the state with its kept records, or else with all records under `Any` flattened.

        Flattening drops the attributes that are no fields, so it may succeed where keeping is refused.

        A digest tries flattening first. An older snapshot has given some nodes dicts where the others still have
        records, and that must not count as a divergence once the class is kept.
        """
        if not self._kept:
            return self._table_with({})
        first, second = ({}, self._kept) if self._is_compared else (self._kept, {})
        try:
            return self._table_with(first)
        except Refused:
            with suppress(Refused):  # The first refusal is reported.
                return self._table_with(second)
            raise

    def _table_with(self, kept: dict[type, Record]) -> tuple[Table, Writer]:
        return checked.write(
            [(self._kind.__name__, self.state, self._shape)],
            left_out=self._left_out,
            always_compares=True,
            rules=Rules(has_urls=URLS in self._names) if self._has_graphs else _OLD_SNAPSHOT_RULES,
            kept=kept,
        )

    @_without_collector()
    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state with that of a snapshot. Fields that the snapshot lacks get their defaults."""
        data = b"".join(chunks)
        if not snapshots.is_exact(data):  # Old data: a snapshot below feature level 6.
            self.state = self._legacy.read(data) if data else self._first_state()
            self.awaits_migration = False
            return
        head, table = snapshots.parts_of(data)
        orphans: dict[str, str] = {}
        roots = [(self._kind.__name__, self._shape)]
        (self.state,) = read(table, roots, kept=self.offer.kept, note_orphan=orphans.setdefault)
        self.awaits_migration = head.awaits_migration
        self.flat_warning.note_state(described(orphans) or head.flattened)
        self.doubt_warning.note_state(head.doubted)

    def as_compared(self) -> Adapter:
        """Return a shallow copy whose snapshot gives the state digest. Before a migration, it has the legacy codec."""
        compared = copy(self)
        compared._is_compared = True
        compared.is_exact = self.is_exact and not self.awaits_migration
        return compared

    def difference_from(self, other: Replicated) -> str:
        """Return the path of a field in which the state differs from `other`; empty if there is none."""
        comparer = Comparer(self._left_out, takes_flattened=True)
        try:
            differing = comparer.compare([(self._kind.__name__, self.state, other)])
        except Refused as refusal:
            return refusal.path
        return next((each.path for each in differing.values()), "")

    # -- schemas -------------------------------------------------------------------------------------------------------

    def follow(self, schema: Schema, *, is_first: bool = False) -> None:
        """Switch to the schema that the cluster has enabled. The first one also decides the initial state's codec."""
        was_exact = self.is_exact
        kept_before = set(self._kept)
        if self._left_out:
            reset(self.state, self.offer.records, self._left_out)
        self._enable_schema(schema)
        if self._kept.keys() - kept_before:  # The next snapshot or digest says what is still flattened.
            self.flat_warning.note_state("")
        if is_first:
            self.restore(())
        elif self.is_exact and not was_exact:
            self.awaits_migration = True

    def _enable_schema(self, schema: Schema) -> None:
        """Derive from a schema which version, codec, commands and fields are enabled."""
        self._version = schema.version
        self._names = schema.all_names
        """The names of all enabled parts, such as "the command put" or "Order.price"."""
        self.is_exact = EXACT in self._names
        self._has_graphs = GRAPHS in self._names
        self._commands = {each.name: each for each in self.interface.commands if command_name(each.name) in self._names}
        self._left_out = {(record, field.name) for record, field in self.offer.new_fields(schema)}
        """The fields that are not enabled yet, each as its record class and its name."""
        self._kept = {each.kind: each for title, each in self.offer.kept.items() if kept_name(title) in self._names}
        self._limits = {name: limits.decoded(text) for name, text in limits_in(self._names).items()}
        """The limits of each method's arguments. Nodes need not agree on those of a query."""
        if URLS in self.schema.extras:  # This node has pydantic.
            self._limits |= {each.name: each.limits for each in self.interface.methods.values() if not each.is_command}
        elif any(self._limits.values()):
            raise UnfitMachine(
                f"the log of {self._kind.__name__} needs pydantic for its limits; install it on this node"
            )


@cache
def _without_urls(rules: Rules) -> Rules:
    return rules._replace(has_urls=False)


def _is_flat(result: Any) -> bool:
    """Return whether a result is a list or dict of short plain values, which MessagePack keeps as it is."""
    if type(result) is list:
        items = result
    elif type(result) is dict:
        items = [*result, *result.values()]
    else:
        items = None
    return items is not None and PLAIN.issuperset(map(type, items)) and not long_texts(items)


def _missing_zones(request: Request) -> list[str]:
    if request.exact is None:
        return []
    try:
        return missing_zones(chain(*request.exact.table.values, *request.exact.table.pools))
    except msgspec.MsgspecError, ValueError:  # All nodes refuse such a column.
        return []


def _doubts(writer: Writer) -> dict[str, str]:
    """Return, by path, the iterators, functions and caches that a restart may change.

    A cache counts before it is filled, since a query fills it on one node only.
    """
    found = {path: what for path, what in writer.doubts.items() if what != CACHE}
    for record, objects, place in writer.records:
        if record.layout.caches and len(found) < PLACES_MAX and not all(map(is_frozen, objects)):
            found |= {f"{place.path}.{name}": CACHE for name in sorted(record.layout.caches)}
    return found


def _shown(value: Any) -> str:
    is_large = type(value) not in PLAIN and size_of(value).objects > _SHOWN_MAX
    return f"{type(value).__name__}(...)" if is_large else _SHORT.repr(value)
