"""Finds the defaults that make nodes or replays differ, in the source of a class.

There are two kinds. ``created: datetime = datetime.now()`` is computed at each import. A factory such as `uuid4` is
harmless in a caller, which sends the value, but not in a command that makes the record.

Importing the module twice and comparing would repeat its side effects, and would still miss ``date.today()``. So this
module reads the source instead, and counts each use that the source does not rule out.

A default's *user* is the code on a node that creates a record without giving that field: the first state, or a command.
A command that names a field of the state is a user of that field's default too.

A *record* is a Struct, dataclass or model. A variable named ``node`` is a node of the syntax tree, not of the cluster.
Its `Scope` is the module, class or function in which it stands. Among the keys of a dict, "**" stands for those that
the source does not show.
"""

import ast
import builtins
import inspect
import random
import re
import time
from collections.abc import Container, Iterator
from types import ModuleType
from typing import Any, NamedTuple, TypeGuard, get_origin

from msgspec import NODEFAULT
from msgspec import inspect as types

from zraft.machines.replicated import defaults, deferred, models
from zraft.machines.replicated.annotations import Records
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.interface import interface_of
from zraft.machines.replicated.names import argument_name, field_name
from zraft.machines.replicated.source import Scope, scope_of, statements_of
from zraft.machines.replicated.type_info import annotations_of, parts_of, type_info
from zraft.machines.schemas import AS_VARYING
from zraft.machines.user.tracebacks import is_own_file
from zraft.orderedset import OrderedSet

_VARYING = defaults.CLOCKS.union(
    ("time", "monotonic_ns", "perf_counter", "perf_counter_ns", "getfqdn", "getnode", "mkdtemp"),
    ("uuid1", "uuid4", "uuid6", "uuid7", "urandom", "token_bytes", "token_hex", "token_urlsafe", "randbelow"),
)
"""The functions of the standard library, beside those of `random`, whose result differs between processes."""
_READS_CLOCK_WITH = {"localtime": 0, "gmtime": 0, "ctime": 0, "asctime": 0, "strftime": 1}
"""The number of arguments with which these functions of `time` read the clock."""
_DECLARES = ("Field", "field", "attrib", "PrivateAttr")
"""The functions that declare a field with a default or a factory."""
_CONSTRUCTS = ("model_validate", "model_validate_json", "model_construct", "parse_obj", "from_orm")
"""The class methods of pydantic that create a model from a dict or similar."""
_INSPECTS = ("isinstance", "issubclass", "cast", "fields", "super")
"""The functions that take a class without creating an object of it."""
_DUMPS = ("model_dump", "dict", "asdict", "vars")
"""The functions that turn a record into a dict of its fields."""
_FIRST_STATE = "the first state"
type _Uses = dict[str, set[tuple[type, str]]]
"""By the name of a command, or `_FIRST_STATE`: the fields whose default it may use, each as its class and name."""


class Finding(NamedTuple):
    """A field or argument whose default varies."""

    name: str
    call: str
    """The call that computes the default at the import; empty for a factory."""
    user: str
    """The code on a node that uses the default, in words; empty if only clients use it."""
    needs_constant: bool = False
    """Whether the user cannot give the field explicitly, as with a private attribute of a model."""
    commands: frozenset[str] = frozenset()
    """The commands that may use the default."""
    is_replayed: bool = False
    """Whether a node must have the value that the schema remembers, in order to replay the log.

    Old data: a user that zraft 0.22 overlooks, as behind a `deferred.is_put_off` import, does not count, since that
    release starts with such a class.
    """

    @property
    def warning(self) -> str:
        """The text for the user, with the fix."""
        why = f"gets it from {self.call} at each import" if self.call else "gets it from a default_factory"
        fix = "write a default_factory, which runs in the caller"
        if self.user:
            why += f", and {self.user} may use it, so nodes and restarts would differ"
            needs_constant = self.call or self.needs_constant
            fix = "write a constant default such as None" if needs_constant else "give the field explicitly there"
            fix += ", and pass the value to a command as an argument"
        return f"has a default that varies: {self.name} {why}; {fix}"

    @property
    def refusal(self) -> str:
        """The `warning` that names one of the `commands`, if there are any."""
        return self._replace(user=f"the command {min(self.commands)}").warning if self.commands else self.warning


class Search:
    """Finds the varying defaults of one class, given its records and the names of its schema."""

    def __init__(self, kind: type[Replicated], records: Records, names: Container[str]) -> None:
        self._kind = kind
        self._interface = interface_of(kind)
        self._records = dict(records)
        for annotation in self._interface.annotations:
            self._records = _records_in(type_info(annotation)) | self._records
        self._packages = {each.__module__.partition(".")[0] for each in self._records}
        self._factories = {
            (record, field.name)
            for record, fields in self._records.items()
            for field in fields
            if field.default_factory is not NODEFAULT
            and (field_name(record, field) + AS_VARYING in names if record in records else defaults.is_varying(field))
        }
        """The fields whose default factory varies, each as its record class and its name."""
        self._waiting: list[tuple[ast.AST, Scope]] = []
        """The parts of the source that are still to be visited."""
        self._used: set[tuple[type, str]] = set()
        """The fields whose default the code visited so far may use."""
        self._sees_all = False
        """Whether the uses count that zraft 0.22 overlooks; see `Finding.is_replayed`."""

    def findings(self) -> Iterator[Finding]:
        """Yield the defaults that are computed at the import, and the varying factories that a node may call.

        First find the defaults that vary, and only if there are any, the code that uses them. Then report private
        attributes, fields, and the arguments of commands.
        """
        optional = [(record, each) for record, fields in self._records.items() for each in fields if not each.required]
        calls = {
            (record, each.name): self._varying_call(_written_defaults(record, each.name))
            for record, each in optional
            if (record, each.name) not in self._factories
        }
        private = list(self._varying_private())
        has_varying = self._factories or private or any(calls.values())
        uses = self._uses(sees_all=True) if has_varying else {}
        replayed = set().union(*self._uses(sees_all=False).values()) if has_varying else set()
        for record, name in private:
            user, commands = _users_of((record, name), uses)
            if user:
                yield Finding(f"{record.__name__}.{name}", "", user, needs_constant=True, commands=commands)
        for record, field in optional:
            call = calls.get((record, field.name), "")
            user, commands = _users_of((record, field.name), uses)
            is_replayed = (record, field.name) in replayed
            if call and getattr(getattr(record, "__struct_config__", None), "omit_defaults", False):
                user = user or "a call, by omit_defaults,"
                commands |= self._commands_that_take(record)
                is_replayed = True
            if call or (user and (record, field.name) in self._factories):
                yield Finding(field_name(record, field), call, user, commands=commands, is_replayed=is_replayed)
        for method in self._interface.commands:
            for name, default, scope in _argument_defaults(method.function):
                if call := self._varying_call([(default, scope)]):
                    slot = argument_name(method.name, name)
                    yield Finding(slot, call, "a call without it", commands=frozenset({method.name}), is_replayed=True)

    def _commands_that_take(self, record: type) -> frozenset[str]:
        return frozenset(
            method.name
            for method in self._interface.commands
            if any(record in _records_in(type_info(each)) for each in method.annotations.values())
        )

    def _varying_private(self) -> Iterator[tuple[type, str]]:
        """Yield the private attributes with a varying factory. It is not called, since it may open a connection."""
        for record in self._records:
            for name in models.private_factories(record):
                written = _written_defaults(record, name)
                if self._varying_call([(ast.Call(each, [], []), scope) for each, scope in written]):
                    yield record, name

    # -- what is computed at the import --------------------------------------------------------------------------------

    def _varying_call(self, waiting: list[tuple[ast.AST, Scope]]) -> str:
        """Follow expressions to where their values come from; return the first call whose result varies, or ""."""
        for node, scope in _each_once(waiting, set()):
            if isinstance(node, ast.Call):
                called = scope.object_of(node.func)
                given = self._given(called, node, scope) if self._is_record(called) else {}
                # A new record varies too if the call leaves out a field with a varying factory.
                if _varies(called, node) or any(each is called and name not in given for each, name in self._factories):
                    return f"{ast.unparse(node.func)}()"
                if body := _body_of(called):
                    waiting += [(each, body) for each in statements_of(body.nodes[0]) if isinstance(each, ast.Return)]
            waiting += scope.origins(node)
            # The other parts of a dict or of an object with settings say nothing about this one.
            whole = scope.object_of(node.value) if isinstance(node, ast.Attribute | ast.Subscript) else None
            if not (isinstance(whole, dict | list | tuple) or hasattr(whole, "__dict__") or layout_of(type(whole))):
                waiting += [(each, scope) for each in ast.iter_child_nodes(node)]
        return ""

    # -- which records a node makes ------------------------------------------------------------------------------------

    def _uses(self, *, sees_all: bool) -> _Uses:
        """Visit all code that the first state and each command may run; return the defaults that each may use."""
        self._sees_all = sees_all
        self._note_made(self._kind, {})
        uses = {_FIRST_STATE: self._visit_all()}
        for method in self._interface.commands:
            self._enter(method.function, self._kind)
            uses[method.name] = self._visit_all()
        return uses

    def _visit_all(self) -> set[tuple[type, str]]:
        """Visit the waiting code; return and reset `_used`."""
        for node, scope in _each_once(self._waiting, set()):
            is_skipped = not self._sees_all and _is_put_off(node, scope)
            parts = ast.iter_child_nodes(node) if is_skipped else self._visit(node, scope)
            self._waiting += [(each, scope) for each in parts]
        used = self._used
        self._used = set()
        return used

    def _visit(self, node: ast.AST, scope: Scope) -> list[ast.AST]:
        """Note the record that a node of the source makes, or the code that it names; return its parts that may run."""
        parts = list(ast.iter_child_nodes(node))
        named = scope.object_of(node)
        base = scope.object_of(node.value) if isinstance(node, ast.Attribute) else None
        if isinstance(node, ast.Call):
            word = _last_word(node.func)
            made = scope.object_of(getattr(node.func, "value", None) if word in _CONSTRUCTS else node.func)
            if self._is_record(made):
                self._note_made(made, self._given(made, node, scope))
                return parts[1:]  # The arguments, without the class itself.
            if isinstance(node.func, ast.Subscript) and _is_container(node.func.value, scope):
                return parts[1:]  # ``list[Order](orders)`` creates no record.
            for record in self._classes_called_by_object(node, scope) if self._sees_all else ():
                self._note_made(record, self._given(record, node, scope))
        else:
            made = base if _last_word(node) in _CONSTRUCTS else named
            if self._is_record(made):
                if _last_word(node) != "self":  # Something else calls the class, as in msgspec.convert(data, Order).
                    self._note_made(made, {"**": set()}, converts=True)
                return []
        if isinstance(node, ast.Attribute) and (base is None or base is self._kind):
            self._used.add((self._kind, node.attr))
        self._enter(named, base)
        if isinstance(node, ast.Attribute) and base is None:  # The object is unknown, so it may be of any record.
            for record in self._records:
                self._enter(inspect.getattr_static(record, node.attr, None), record)
        self._waiting += [each for each in scope.origins(node) if self._is_own(each[1].module)]
        if isinstance(base, type):
            return []
        # A comparison or an `isinstance` creates no object of a class that it names. Only the calls within it may.
        if isinstance(node, ast.Compare) or _last_word(getattr(node, "func", None)) in _INSPECTS:
            return [each for part in parts for each in ast.walk(part) if isinstance(each, ast.Call)]
        annotations = [getattr(node, name, None) for name in ("annotation", "returns", "pattern")]
        return [each for each in parts if each not in annotations]

    def _classes_called_by_object(self, call: ast.Call, scope: Scope) -> list[type]:
        """Return the records that a call such as ``type(order)(title="a")`` may create."""
        match call.func:
            case ast.Call(ast.Name("type"), [instance]) | ast.Attribute(instance, "__class__"):
                if record := self._annotated_record(instance, scope):
                    return [record]
                named = {each.arg for each in call.keywords if each.arg}
                return [each for each, fields in self._records.items() if named & {field.name for field in fields}]
        return []

    def _annotated_record(self, node: ast.AST, scope: Scope) -> type | None:
        """Return the record with which a variable is annotated, unless it is a parameter that gets another value."""
        if not isinstance(node, ast.Name):
            return None
        binding, outer = scope.binding(node.id, node.lineno)
        if isinstance(binding, ast.arg) and self._sees_all and _is_assigned(node.id, outer):
            return None
        record = scope.object_of(getattr(binding, "annotation", node))
        return record if self._is_record(record) else None

    def _enter(self, function: Any, owner: Any) -> None:
        """Queue the body of a user's function or class for a visit; `owner` is the class of a method."""
        function = function.fget if isinstance(function, property) else function
        function = function.__func__ if isinstance(function, classmethod | staticmethod) else function
        is_own = callable(function) and self._is_own(inspect.getmodule(function))
        if is_own and (scope := scope_of(inspect.unwrap(function))):
            scope.known.update(self=owner, cls=owner)
            self._waiting.append((scope.nodes[0], scope))

    def _note_made(self, record: type, given: dict[str, set[str] | None], *, converts: bool = False) -> None:
        """Note the defaults that a new record uses, and those of the inner records that it creates from dicts.

        `given` is the result of `_given`. With `converts`, dicts become records even if the class is not of pydantic.
        """
        for base in record.__mro__:
            for name, member in vars(base).items():
                if name in ("__post_init__", "__attrs_post_init__", "model_post_init", "__init__"):
                    self._enter(member, record)
        self._used.update((record, name) for name in models.private_factories(record))
        for field in self._records[record]:
            if field.name not in given:
                self._used.add((record, field.name))
                self._waiting += _written_defaults(record, field.name)
            keys = given.get(field.name, given.get("**"))
            if keys is not None and (converts or models.validates(record)):
                for inner, fields in _records_in(field.type).items():
                    self._used.update((inner, each.name) for each in fields if each.name not in keys)

    def _given(self, record: type, call: ast.Call, scope: Scope) -> dict[str, set[str] | None]:
        """Return the fields that a constructor call passes to a record, in the format of `_keys`."""
        given: dict[str, set[str] | None] = {}
        takes_dicts = _last_word(call.func) in _CONSTRUCTS
        positions = getattr(record, "__match_args__", [each.name for each in self._records[record]])
        arguments = [(None, each) for each in call.args] if takes_dicts else zip(positions, call.args, strict=False)
        for name, value in (*arguments, *((each.arg, each.value) for each in call.keywords)):
            is_spread = name is None or (takes_dicts and name == "update")
            if is_spread:  # The keys of this dict are the fields.
                given |= self._keys(value, scope)
            else:
                given[str(name)] = self._inner_keys(value, scope)
        aliases = {each.name.lstrip("_"): each.name for each in self._records[record]} | models.aliases(record)
        return {aliases.get(name, name): keys for name, keys in given.items()}

    def _keys(self, node: ast.AST, scope: Scope) -> dict[str, set[str] | None]:
        """Return the keys of a dict or dumped argument, each with its `_inner_keys`; "**" stands for unknown ones."""
        match node:
            case ast.Dict(keys, values):
                found: dict[str, set[str] | None] = {}
                for key, value in zip(keys, values, strict=True):
                    name = str(getattr(key, "value", "**"))
                    if key:
                        found[name] = self._inner_keys(value, scope)
                    else:  # As in ``{**other}``.
                        found |= self._keys(value, scope)
                return found
            case ast.BinOp(left, ast.BitOr(), right):
                return self._keys(left, scope) | self._keys(right, scope)
            case ast.Call(ast.Attribute(dumped), [], []) | ast.Call(_, [dumped], []) if _last_word(node.func) in _DUMPS:
                return self._keys(dumped, scope)
            case ast.Name(name):
                binding, outer = scope.binding(name, node.lineno)
                if isinstance(binding, ast.Assign):
                    return self._keys(binding.value, outer) | dict.fromkeys(_stored_keys(name, outer))
                if record := self._annotated_record(node, scope):
                    return {
                        field.name: {each.name for inner in _records_in(field.type).values() for each in inner}
                        for field in self._records[record]
                    }
        return {"**": set()}

    def _inner_keys(self, node: ast.AST, scope: Scope) -> set[str] | None:
        """Return the keys of the dicts within an expression; None if it shows no dict."""
        if isinstance(node, ast.Dict) or _last_word(getattr(node, "func", None)) in _DUMPS:
            return {each for key, inner in self._keys(node, scope).items() for each in (key, *(inner or ()))}
        parts = [] if isinstance(node, ast.Call) else list(ast.iter_child_nodes(node))
        if isinstance(node, ast.Name):
            binding, scope = scope.binding(node.id, node.lineno)
            if isinstance(binding, ast.arg):
                return set() if re.search(r"\bdict(?!\[)|\bAny\b", ast.unparse(binding)) else None
            parts = [binding.value] if isinstance(binding, ast.Assign) else []
        return next((keys for each in parts if (keys := self._inner_keys(each, scope)) is not None), None)

    def _is_record(self, value: Any) -> TypeGuard[type]:
        return isinstance(value, type) and value in self._records

    def _is_own(self, module: ModuleType | None) -> bool:
        """Return whether a module is the user's own, or in the package of one of the records."""
        package = getattr(module, "__name__", "").partition(".")[0]
        return package in self._packages or is_own_file(getattr(module, "__file__", None) or "")


def _each_once(waiting: list[tuple[ast.AST, Scope]], seen: set[tuple[ast.AST, int]]) -> Iterator[tuple[ast.AST, Scope]]:
    """Pop and yield the items of a list that grows meanwhile, each once; an inherited method once for each class."""
    while waiting:
        node, scope = waiting.pop()
        if (key := (node, id(scope.known.get("cls")))) not in seen:
            seen.add(key)
            yield node, scope


def _users_of(field: tuple[type, str], uses: _Uses) -> tuple[str, frozenset[str]]:
    """Return the first user of a field's default in words, or "", and all commands among its users."""
    users = [user for user, fields in uses.items() if field in fields]
    commands = frozenset(users) - {_FIRST_STATE}
    return next((f"the command {each}" if each in commands else each for each in users), ""), commands


def _is_put_off(node: ast.AST, scope: Scope) -> bool:
    """Return whether a dotted name, or the one that is called, leads through a `deferred.is_put_off` import."""
    match node:
        case ast.Name(name):
            return deferred.is_put_off(scope.module, name)
        case ast.Attribute(base, name):
            return deferred.is_put_off(scope.object_of(base), name) or _is_put_off(base, scope)
        case ast.Call(called):
            return _is_put_off(called, scope)
    return False


def _records_in(info: types.Type) -> dict[type, tuple[types.Field, ...]]:
    """Return the classes with fields within a type, also NamedTuples and array-like Structs."""
    kinds = (types.StructType, types.DataclassType, types.NamedTupleType)
    return {get_origin(part.cls) or part.cls: part.fields for _, part in parts_of(info) if isinstance(part, kinds)}


def _written_defaults(record: type, name: str) -> list[tuple[Any, Scope]]:
    """Return the expression for a field's default or factory, without the other options of its declaration."""
    scope = scope_of(next((each for each in record.__mro__ if name in annotations_of(each)), record))
    statement, found_in = scope.binding(name) if scope else (None, None)
    if scope is None or found_in != scope or not isinstance(statement, ast.Assign | ast.AnnAssign):
        return []
    # Without a value, the declaration may be within the annotation, as in ``Annotated[int, Field(default=0)]``.
    candidates = [statement.value] if statement.value else ast.walk(statement)
    for node in candidates:
        if isinstance(node, ast.Call) and getattr(scope.object_of(node.func), "__name__", "") in _DECLARES:
            named = [each.value for each in node.keywords if each.arg in ("default", "default_factory", "factory")]
            return [(each, scope) for each in node.args[:1] + named]
    return [(statement.value, scope)] if statement.value else []


def _argument_defaults(function: Any) -> Iterator[tuple[str, ast.AST, Scope]]:
    """Yield each parameter that has a default, with the expression of that default and its scope."""
    if scope := _body_of(function):
        written = scope.nodes[0].args
        names = written.args + written.kwonlyargs
        values = written.defaults + written.kw_defaults
        for each, default in zip(reversed(names), reversed(values), strict=False):  # The last ones have defaults.
            if default is not None:
                yield each.arg, default, scope._replace(nodes=scope.nodes[1:])


def _stored_keys(name: str, scope: Scope) -> Iterator[str]:
    """Yield the keys that statements such as ``name["key"] = value`` add to a dict."""
    for each in statements_of(scope.nodes[0]):
        match each:
            case ast.Subscript(ast.Name(target), ast.Constant(str(key)), ast.Store()) if target == name:
                yield key


def _is_container(node: ast.AST, scope: Scope) -> bool:
    value = scope.object_of(node) or getattr(builtins, getattr(node, "id", ""), None)
    return isinstance(value, type) and value.__module__ in ("builtins", "collections", OrderedSet.__module__)


def _is_assigned(name: str, scope: Scope) -> bool:
    """Return whether a function gives a variable a value anywhere."""
    names = (each for each in ast.walk(scope.nodes[0]) if isinstance(each, ast.Name))
    return any(each.id == name and isinstance(each.ctx, ast.Store) for each in names)


def _body_of(function: Any) -> Scope | None:
    """Return the scope of a Python function, without its decorators; None for anything else."""
    function = inspect.unwrap(function) if callable(function) else None
    return scope_of(function) if inspect.isfunction(function) else None


def _varies(called: Any, call: ast.Call) -> bool:
    """Return whether a call reads a clock, randomness or the identity of the process."""
    if not inspect.isroutine(called) or _body_of(called):
        return False
    name = getattr(called, "__name__", "")
    owner = getattr(called, "__self__", None)
    if owner is time:
        return name in _VARYING or _READS_CLOCK_WITH.get(name) == len(call.args)
    return isinstance(owner, random.Random) or name in _VARYING - {"time"}


def _last_word(node: ast.AST | None) -> str:
    """Return the last name of a dotted expression, such as ``now`` for ``datetime.now``; empty if it is none."""
    return getattr(node, "attr", "") or getattr(node, "id", "")
