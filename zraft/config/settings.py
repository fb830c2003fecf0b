"""Merges the sources of a configuration: checks each value, and remembers the place that it came from.

Throughout, `at` and `there` are such places as text, for example ``FILE:LINE``. A *program* is a hook or the health
check. Nothing is raised for a wrong value: it becomes a line in `mistakes`, so that all are reported at once.
"""

import json
import math
import os
import re
import shlex
from collections.abc import Mapping
from types import NoneType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from zraft.config import endpoints
from zraft.config.environment import PREFIX, nearest
from zraft.config.job.definition import Job
from zraft.config.job.managed import with_supplied
from zraft.config.project_paths import Base
from zraft.config.schema import (
    OPTIONS,
    PROGRAMS,
    SECTIONS,
    Config,
    HookCheck,
    HookProgram,
    Hooks,
    Node,
    OnFollowerFailure,
)
from zraft.config.typos import is_misplaced, may_affect_connection
from zraft.config.yaml_reader import Place, missing_space, read
from zraft.keys import is_secret

INVALID: Any = sentinel("INVALID")
"""Stands for a value that was refused."""
_OPTION_WITH_VALUE = re.compile(r"([a-z_]+\.[a-z_]+)[:=\s]")
_SHOWN_MAX = 60
_NODE_FIELDS = {field.name: field for field in msgspec.structs.fields(Node)}
_REQUIRED = [name for name, field in _NODE_FIELDS.items() if field.required]
_NODE_CHECKS = {"listen": endpoints.listener, "http": endpoints.url}
"""For these keys of a node, the function that checks a value and returns its normal form."""
_TOP_LEVEL = {*SECTIONS, "nodes", "machines"}
MACHINE_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")
_DOTTED = r"[^\W\d]\w*(?:\.[^\W\d]\w*)*"
CLASS_PATH = re.compile(f"{_DOTTED}:{_DOTTED}")
_CHECK = "hooks.check"
_LEADER = "hooks.leader"
_MANAGED = "hooks.managed"
_SUPPLIED = (_LEADER, "hooks.follower")
"""The hooks that need no command beside `_MANAGED`."""
_NO_RUN = "run: missing; name the program, and its arguments if it needs any"
PROGRAM_KEYS = frozenset(f"hooks.{event}" for event in PROGRAMS)
"""Options whose value is a program."""
_ON_FAILURE: dict[str, Any] = {
    _LEADER: Literal["step_down", "retry", "ignore"],
    "hooks.follower": OnFollowerFailure,
    "hooks.leader_changed": Literal["retry", "ignore"],
}
"""The values of `on_failure`, for each program that may have it."""
_ONLY_FOR = {"mode": (_LEADER,), "on_success": (_LEADER,), "on_failure": tuple(_ON_FAILURE)}
"""The fields that only some programs may have."""
_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class Layer:
    """One source of values: the defaults, the file, a variable or a flag.

    Messages call the source `name`, and take the line of each value from `lines`. Relative paths start at `base`. With
    `strict`, values have types, as in YAML; otherwise they are text, as in a variable.
    """

    def __init__(self, name: str, base: Base, *, strict: bool, lines: Mapping[Place, int] | None = None) -> None:
        self._name = name
        self.base = base
        self.strict = strict
        self._lines = lines or {}

    def at(self, *place: str | int) -> str:
        """Return the start of a message about `place`: the source, with the line if it is known."""
        for end in range(len(place), 0, -1):
            if place[:end] in self._lines:
                return f"{self._name}:{self._lines[place[:end]]}"
        return self._name


class Settings:
    """The merged values of all layers so far; a later layer replaces values of earlier ones."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        """The checked value of each option, by ``section.key``."""
        self.nodes: list[dict[str, Any]] | None = None
        """The valid fields of each node; None if no layer lists nodes."""
        self.machines: dict[str, str] = {}
        """The user's state machines: name and class."""
        self.sources: dict[str, str] = {}
        """Where each option was set, such as ``FILE:LINE``; also each field of a node, as ``nodes[0].peer``."""
        self.origins: dict[str, str] = {}
        """The variable or flag that set an option; without options that the file or a default has set."""
        self.mistakes: list[str] = []
        self.ignorable: set[str] = set()
        """The `mistakes` that come from unknown options, and do not affect how running nodes are reached."""

    def put(self, key: str, value: Any, layer: Layer) -> None:
        """Check and set one option; after a mistake, keep the value of the earlier layer."""
        at = layer.at(*key.split("."))
        if key not in OPTIONS:
            if key_with_value := _OPTION_WITH_VALUE.match(key):  # The value may be a secret key.
                self.mistakes.append(
                    f"{at}: {key_with_value[1]}: put a colon and a space between the option and its value"
                )
                return
            mistake = f"{at}: {key}: no such option{nearest(key, OPTIONS)}"
            self._note_unknown(mistake, is_ignorable=not may_affect_connection(key, value))
            return
        if key in PROGRAM_KEYS:
            checked = self._check_program(key, value, layer)
        elif key == "modules.path":
            checked = self._check_directories(key, value, at, layer)
        elif key == "gateway.accounts":
            checked = self._check_accounts(key, value, at)
        else:
            checked = self._check_value(key, value, OPTIONS[key].type, at, layer)
        if checked is not INVALID:
            self.values[key] = checked
            self.sources[key] = at
            if not layer.strict:
                self.origins[key] = at

    def put_document(self, document: Any, layer: Layer) -> None:
        """Set all options of a YAML file."""
        if document is None:
            return
        if not isinstance(document, dict):
            self.mistakes.append(
                f"{layer.at()}: must be a map of sections (nodes:, cluster:, ...), not {_no_map(document)}"
            )
            return
        for section, content in document.items():
            at = layer.at(section)
            if section == "nodes":
                self.put_nodes(content, layer)
            elif section == "machines":
                self.put_machines(content, layer)
            elif section not in SECTIONS:
                mistake = f"{at}: {section}: no such section{nearest(section, _TOP_LEVEL)}"
                self._note_unknown(mistake, is_ignorable=not may_affect_connection(section, content))
            elif isinstance(content, dict):
                for name, value in content.items():
                    self.put(f"{section}.{name}", value, layer)
            elif content is not None:
                shown = _no_map(content, is_secret=section == "security")
                self.mistakes.append(f"{at}: {section}: must be a map of options, not {shown}")

    def put_nodes(self, content: Any, layer: Layer) -> None:
        """Replace the whole list of nodes; the nodes of two layers are never mixed."""
        self.sources["nodes"] = layer.at("nodes")
        if not layer.strict:
            self.origins["nodes"] = layer.at("nodes")
        if not isinstance(content, list):
            self.mistakes.append(
                f"{layer.at('nodes')}: nodes: must be a list of nodes (- id: n1 ...), not {describe_value(content)}"
            )
            return
        self.nodes = [self._read_node(number, item, layer) for number, item in enumerate(content)]

    def put_machines(self, content: Any, layer: Layer) -> None:
        """Replace the whole map of machines; its classes are imported only when a node mounts them."""
        at = layer.at("machines")
        if not layer.strict:
            self.origins["machines"] = at
        if not isinstance(content, dict | None):
            self.mistakes.append(
                f"{at}: machines: must be a map (name: package.module:Class), not {describe_value(content)}"
            )
            return
        self.machines = content or {}
        for name, value in self.machines.items():
            there = f"{layer.at('machines', name)}: machines.{name}"
            if not MACHINE_NAME.fullmatch(name):
                self.mistakes.append(f"{there}: the name must be 1 to 64 of A-Z a-z 0-9 . _ -")
            if not isinstance(value, str) or not CLASS_PATH.fullmatch(value):
                self.mistakes.append(f"{there}: must name a class as package.module:Class, not {describe_value(value)}")

    def put_text(self, key: str, text: str, layer: Layer) -> None:
        """Set `key`, ``nodes`` or ``machines``, from YAML in one line."""
        document = read(text)
        self.sources[key] = layer.at()
        self.mistakes.extend(f"{layer.at()}: {why}" for _, why in document.mistakes)
        if not document.mistakes:
            put = self.put_nodes if key == "nodes" else self.put_machines
            put(document.value, layer)

    @property
    def job(self) -> Job:
        """The job in the values. Setting it replaces all values under ``hooks``."""
        return Job.of(Hooks(**{name: self.values[f"hooks.{name}"] for name in Hooks.__struct_fields__}))

    @job.setter
    def job(self, job: Job) -> None:
        self.values |= {f"hooks.{name}": value for name, value in msgspec.structs.asdict(job.hooks()).items()}

    def supply_hooks(self) -> None:
        """Add the hooks of a managed service. Without one, a hook that lacks a command is a mistake."""
        if self.values[_MANAGED] is not None:
            self.job = with_supplied(self.job)
            if _MANAGED in self.origins:
                self.overrides_service(self.origins[_MANAGED])
        for key in _SUPPLIED:
            if isinstance(hook := self.values[key], HookProgram) and not hook.run:
                self.mistakes.append(f"{self.sources[key]}: {key}: {_NO_RUN}")
                self.values[key] = None

    def overrides_service(self, origin: str) -> None:
        """Record the flag or variable that gives or replaces a managed service as the origin of its two hooks too."""
        for key in (_MANAGED, *(f"{hook}.*" for hook in _SUPPLIED)):
            self.origins.setdefault(key, origin)

    def config(self, path: str, warnings: tuple[str, ...], warning_keys: tuple[str, ...] = ()) -> Config:
        """Return the configuration; call this only if there are no mistakes but `ignorable` ones."""
        sections = {
            name: kind(**{f.name: self.values[f"{name}.{f.name}"] for f in msgspec.structs.fields(kind)})
            for name, kind in SECTIONS.items()
        }
        nodes = tuple(Node(**node) for node in self.nodes or ())
        return Config(
            nodes=nodes,
            machines=self.machines,
            **sections,  # type: ignore[arg-type]
            path=path,
            warnings=warnings,
            origins=self.origins,
            _warning_keys=warning_keys,
        )

    def _note_unknown(self, mistake: str, *, is_ignorable: bool) -> None:
        self.mistakes.append(f"{mistake}; correct or remove it")
        if is_ignorable:
            self.ignorable.add(self.mistakes[-1])

    def _read_node(self, number: int, item: Any, layer: Layer) -> dict[str, Any]:
        """Return the valid fields of one item in the list of nodes, and record the mistakes in the others."""
        name = f"nodes[{number}]"
        at = layer.at("nodes", number)
        if not isinstance(item, dict):
            self.mistakes.append(f"{at}: {name}: must have {', '.join(_REQUIRED)}; it is {describe_value(item)}")
            return {}
        for key in [key for key in item if key not in _NODE_FIELDS]:
            there = layer.at("nodes", number, key)
            mistake = f"{there}: {name}.{key}: no such key{nearest(key, _NODE_FIELDS)}"
            self._note_unknown(mistake, is_ignorable=not is_misplaced(key))
        values = {}
        for key, field in _NODE_FIELDS.items():
            if key not in item:
                if field.required:
                    self.mistakes.append(f"{at}: {name}.{key}: missing; every node has {', '.join(_REQUIRED)}")
                continue
            there = self.sources[f"{name}.{key}"] = layer.at("nodes", number, key)
            checked = self._check_value(
                f"{name}.{key}", item[key], field.type, there, layer, endpoint=key in ("peer", "client", "events")
            )
            if checked is not INVALID:
                values[key] = checked
        return values

    def _check_program(self, key: str, value: Any, layer: Layer) -> Any:
        """Return a program. A path replaces only `run` of an earlier layer; a map or null replaces all fields."""
        found = read_program(key, value, layer)
        before = self.values.get(key)
        self.mistakes.extend(found.mistakes)
        self.ignorable.update(found.ignorable)
        if found.value is INVALID:
            return INVALID
        if found.value is None or found.sources:  # It is null, or a map.
            self.sources = {name: at for name, at in self.sources.items() if not name.startswith(f"{key}.")}
            self.sources |= found.sources
            if not layer.strict:
                self.origins[f"{key}.*"] = layer.at()  # The star stands for all fields of the program.
        elif isinstance(before, HookProgram | HookCheck):
            return msgspec.structs.replace(before, run=(layer.base.project_path(value),))
        return found.value

    def _check_directories(self, key: str, value: Any, at: str, layer: Layer) -> Any:
        if isinstance(value, str):
            value = [value] if layer.strict else list(filter(None, value.split(os.pathsep)))
        if not isinstance(value, list | tuple) or not all(_is_text(each) and each for each in value):
            self.mistakes.append(f"{at}: {key}: must be a list of directories, not {describe_value(value)}")
            return INVALID
        return tuple(map(layer.base.project_path, value))

    def _check_accounts(self, key: str, value: Any, at: str) -> Any:
        """Return the names of accounts. They need not exist, since other hosts read the same file."""
        if isinstance(value, str):
            value = value.replace(",", " ").split()
        names = value if isinstance(value, list | tuple) else [value]
        if not all(type(each) is int or (_is_text(each) and each) for each in names):
            self.mistakes.append(f"{at}: {key}: must be a list of names, uids or any, not {describe_value(value)}")
            return INVALID
        return tuple(map(str, names))

    def _check_value(self, key: str, value: Any, kind: Any, at: str, layer: Layer, *, endpoint: bool = False) -> Any:
        """Return a value as the type `kind`, with paths made absolute; or record a mistake, and return `INVALID`."""
        try:
            checked = convert(value, kind, strict=layer.strict)
        except ValueError as error:
            self.mistakes.append(f"{at}: {key}: {error}")
            return INVALID
        if checked is None or not isinstance(checked, str):
            return checked
        try:
            if endpoint or key in endpoints.ENDPOINT_KEYS:
                return endpoints.endpoint(checked, layer.base.directory)
            if key.startswith("nodes[") and (check := _NODE_CHECKS.get(key.rpartition(".")[2])):
                return check(checked)
            if key == "security.secret_file" and is_secret(checked):
                raise ValueError("seems to be the secret itself; give its path instead")
            if "\0" in checked or not checked:
                raise ValueError(f"must be {describe_type(kind)}, not {describe_value(value)}")
        except ValueError as error:
            self.mistakes.append(f"{at}: {key}: {error}")
            return INVALID
        return endpoints.absolute(checked, layer.base.directory) if key in endpoints.PATH_KEYS else checked


class ProgramResult(NamedTuple):
    """The result of `read_program`."""

    value: Any
    """A path, a `HookProgram`, a `HookCheck` or None; `INVALID` if there are other mistakes than unknown keys."""
    mistakes: list[str]
    sources: dict[str, str]
    """The place of each value in the map, by its key, such as ``hooks.check.rise``."""
    ignorable: tuple[str, ...] = ()
    """The `mistakes` that come from unknown keys."""


def read_program(key: str, value: Any, layer: Layer) -> ProgramResult:
    """Read the value of an option that names a program: a path, a map or null.

    In a variable or a flag, text that starts with ``{`` is a map, written as YAML in one line.
    """
    if isinstance(value, str) and not layer.strict:
        if value == "null":
            return ProgramResult(None, [], {})
        if value.lstrip().startswith("{"):
            document = read(value)
            mistakes = [f"{layer.at()}: {key}: {why}" for _, why in document.mistakes]
            return ProgramResult(INVALID, mistakes, {}) if mistakes else _ProgramReader(key, layer).run(document.value)
    return _ProgramReader(key, layer).run(value)


class _ProgramReader:
    """Reads one program, and collects the mistakes in it."""

    def __init__(self, key: str, layer: Layer) -> None:
        self._key = key
        self._layer = layer
        self._kind: type[HookProgram | HookCheck] = HookCheck if key == _CHECK else HookProgram
        self._fields = {field.name: field for field in msgspec.structs.fields(self._kind)}
        self._mistakes: list[str] = []
        self._ignorable: tuple[str, ...] = ()
        self._sources: dict[str, str] = {}

    def run(self, value: Any) -> ProgramResult:
        found = self._read_value(value)
        return ProgramResult(found, self._mistakes, self._sources, self._ignorable)

    def _read_value(self, value: Any) -> Any:
        if value is None:
            return None
        if isinstance(value, dict):
            return self._read_map(value)
        if not _is_text(value) or not value:
            why = f"must be a path, a map with run: and more, or null, not {describe_value(value)}"
            if isinstance(value, list) and value[1:]:
                line = json.dumps(shlex.join(map(str, value)), ensure_ascii=False)
                why += f"; zraft adds arguments, so write a command as {{run: [/bin/sh, -c, {line}]}}"
            return self._refuse((), why)
        path = self._layer.base.project_path(value)
        return HookCheck((path,)) if self._kind is HookCheck else path

    def _read_map(self, content: dict[str, Any]) -> Any:
        unknown = [name for name in content if name not in self._fields]
        for name in unknown:
            self._refuse((name,), f"no such key{nearest(name, self._fields)}; correct or remove it")
        if "run" not in content and (unknown or self._key not in _SUPPLIED):  # For those, `supply_hooks` decides.
            self._refuse((), _NO_RUN)
        if unknown and not any(map(is_misplaced, unknown)):
            self._ignorable = tuple(self._mistakes)  # The misspelt key may be `run`.
        values = {name: self._read_field(name, value) for name, value in content.items() if name in self._fields}
        return INVALID if len(self._mistakes) > len(unknown) else self._kind(**{"run": (), **values})

    def _read_field(self, name: str, value: Any) -> Any:
        self._sources[f"{self._key}.{name}"] = self._at(name)
        if name == "run":
            return self._read_arguments(value)
        if name == "env":
            return self._read_variables(value)
        if name in _ONLY_FOR and self._key not in _ONLY_FOR[name]:
            return self._refuse((name,), f"is only for {', '.join(_ONLY_FOR[name])}; remove it")
        if name == "stop_signal" and isinstance(value, str):
            value = signal_name(value)
        kind = _ON_FAILURE[self._key] if name == "on_failure" else self._fields[name].type
        try:
            found = convert(value, kind, strict=True)
        except ValueError as error:
            return self._refuse((name,), str(error))
        if isinstance(found, str) and (not found or "\0" in found):
            return self._refuse((name,), f"must be text or null, not {describe_value(value)}")
        return self._layer.base.project_path(found) if name in ("cwd", "env_file") and found else found

    def _read_arguments(self, value: Any) -> Any:
        words = value if isinstance(value, list) else [value]
        if not words or not words[0] or not all(map(_is_text, words)):
            hint = "; put numbers in quotes" if any(isinstance(word, int | float) for word in words) else ""
            return self._refuse(("run",), f"must be a path, or a list of a path and arguments, all of them text{hint}")
        return (self._layer.base.project_path(words[0]), *words[1:])

    def _read_variables(self, value: Any) -> Any:
        if not isinstance(value, dict | None):
            return self._refuse(("env",), f"must be a map (NAME: text), not {describe_value(value)}")
        for name, text in (value or {}).items():
            if not _VARIABLE_NAME.fullmatch(name):
                self._refuse(("env", name), "must have a name of A-Z a-z 0-9 _ that does not start with a digit")
            elif name.startswith(PREFIX):
                self._refuse(("env", name), f"must not start with {PREFIX}: zraft sets these variables itself")
            if not _is_text(text):
                hint = "; put it in quotes" if isinstance(text, int | float) else ""
                self._refuse(("env", name), f"must be text, not {describe_value(text)}{hint}")
        return value or {}

    def _at(self, *place: str) -> str:
        return self._layer.at(*self._key.split("."), *place)

    def _refuse(self, place: tuple[str, ...], why: str) -> Any:
        """Record a mistake at a place in the program's map, and return `INVALID`."""
        self._mistakes.append(f"{self._at(*place)}: {'.'.join((self._key, *place))}: {why}")
        return INVALID


def signal_name(text: str) -> str:
    """Return the name of a signal as the configuration has it: ``sigquit`` is ``QUIT``."""
    return text.upper().removeprefix("SIG")


def _is_text(value: Any) -> bool:
    return isinstance(value, str) and "\0" not in value


def convert(value: Any, kind: Any, *, strict: bool) -> Any:
    """Return `value` converted to the type `kind`; raise ValueError that names the expected type if it does not fit."""
    if value == "null" and not strict and NoneType in get_args(kind):
        return None
    try:
        found = msgspec.convert(_as_meant(value, kind) if isinstance(value, str) else value, kind, strict=strict)
    except msgspec.ValidationError:
        found = math.nan  # Refused below, like an infinite number.
    if isinstance(found, float) and not math.isfinite(found):
        hint = "; put it in quotes" if is_text_type(kind) and isinstance(value, int | float) else ""
        if strict and isinstance(value, str) and _fits(value, kind):
            hint = "; write it without quotes"
        raise ValueError(f"must be {describe_type(kind)}, not {describe_value(value)}{hint}")
    return found


def _as_meant(text: str, kind: Any) -> Any:
    """Return the keyword or the number that a text stands for, where `kind` expects either; else the text."""
    for each in get_args(kind) if get_origin(kind) is Union else (kind,):
        if get_origin(each) is Literal and (words := [word for word in get_args(each) if word.lower() == text.lower()]):
            return words[0]
        if get_origin(each) is Annotated and _fits(text, each):  # Each number of the schema has limits.
            return msgspec.convert(text, each, strict=False)
    return text


def _fits(text: str, kind: Any) -> bool:
    """Return whether text would be a value of type `kind` without its quotes."""
    try:
        msgspec.convert(text, kind, strict=False)
    except msgspec.ValidationError:
        return False
    return True


def is_text_type(kind: Any) -> bool:
    """Return whether values of type `kind` are text."""
    return kind is str or str in get_args(kind)


def describe_type(kind: Any) -> str:
    """Return what values of type `kind` must be, for a message."""
    if kind is bool:
        return "true or false"
    if is_text_type(kind):
        return "text" if kind is str else "text or null"
    if NoneType in get_args(kind):
        some = [each for each in get_args(kind) if each is not NoneType]
        parts = [", ".join(get_args(each)) if get_origin(each) is Literal else describe_type(each) for each in some]
        return f"{', '.join(parts)} or null"
    if get_origin(kind) is Literal:
        words = get_args(kind)
        return f"one of {', '.join(words)}" if words[3:] else f"{', '.join(words[:-1])} or {words[-1]}"
    bounds = kind.__metadata__[0]  # What is left is a number, as ``Annotated[int, msgspec.Meta(ge=..., le=...)]``.
    whole = "" if kind.__origin__ is float else "whole "
    return f"a {whole}number from {bounds.ge} to {bounds.le}"


def _no_map(value: Any, *, is_secret: bool = False) -> str:
    """Describe what stands in the place of a map. A text that may have a secret key is not quoted."""
    if isinstance(value, str) and ((hint := missing_space(value)) or is_secret):
        return f"a text{hint}"
    return describe_value(value)


def describe_value(value: Any) -> str:
    """Return a value in the form that messages show."""
    if isinstance(value, dict):
        return "a map"
    if isinstance(value, list):
        return "a list"
    if value is None:
        return "empty"
    text = str(value).lower() if isinstance(value, bool) else repr(value)
    return text if len(text) <= _SHOWN_MAX else text[:_SHOWN_MAX] + "..."
