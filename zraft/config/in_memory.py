"""Checks a configuration that a program has made, as `loading` checks one in a file."""

import json
import os
from collections.abc import Mapping
from typing import Any

import msgspec

from zraft.config.loading import load
from zraft.config.schema import Config
from zraft.errors import ConfigError

_SHOWN = "the configuration"
_SET_BY_LOAD = ("path", "warnings", "origins", "_warning_keys")


def checked(given: Config | Mapping[str, Any]) -> Config:
    """Return the configuration with absolute paths; raise `ConfigError` with its mistakes.

    A map has the sections of a file, and variables take precedence over it too. In `machines`, a class stands
    for its name.
    """
    is_map = not isinstance(given, Config)
    document = {key: value for key, value in _plain(given).items() if is_map or key not in _SET_BY_LOAD}
    # JSON is valid YAML. It has a single line, whose number the messages then leave out.
    try:
        found = load(_SHOWN, text=json.dumps(document, ensure_ascii=False, default=repr), env=None if is_map else {})
    except ConfigError as error:
        raise ConfigError(*(each.replace(f"{_SHOWN}:1:", f"{_SHOWN}:") for each in error.mistakes)) from None
    path = given.path if isinstance(given, Config) else ""
    return msgspec.structs.replace(found, path=path, origins={"machines": path or _SHOWN} | found.origins)


def _plain(value: Any) -> Any:
    """Return a value as YAML would have it, without the options that have their defaults."""
    if isinstance(value, msgspec.Struct):
        fields = [field for field in msgspec.structs.fields(value) if getattr(value, field.name) != field.default]
        return {field.name: _plain(getattr(value, field.name)) for field in fields}
    if isinstance(value, Mapping):
        return {str(key): _plain(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    if isinstance(value, type):
        return _name_of(value)
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def _name_of(kind: type) -> str:
    if "<locals>" in kind.__qualname__:
        raise ConfigError(f"{kind.__qualname__}: a node cannot import this class; define it outside of any function")
    module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__  # In a child of multiprocessing.
    return f"{module}:{kind.__qualname__}"
