"""Lists the shape of each Struct, NamedTuple, TypedDict and enum of zraft.

Many are stored, sent or pickled by the names or the order of their fields, also where they look private. After an
intended change, ``python -m tests.compatibility.shapes`` records them again.
"""

import importlib
import json
import pkgutil
from collections.abc import Iterator
from enum import Enum
from pathlib import Path
from typing import is_typeddict

import msgspec

import zraft

RECORD = Path(__file__).with_name("shapes.json")


def shapes() -> dict[str, str]:
    """Import every module, and return each shape by ``module:Class``."""
    found = {}
    for module in pkgutil.walk_packages(zraft.__path__, "zraft."):
        if not module.name.endswith("__main__"):
            for kind in _classes_in(importlib.import_module(module.name), module.name):
                if (shape := shape_of(kind)) is not None:
                    found[f"{module.name}:{kind.__qualname__}"] = shape
    return found


def _classes_in(owner: object, module: str) -> Iterator[type]:
    for name, kind in vars(owner).items():
        if isinstance(kind, type) and kind.__module__ == module and kind.__name__ == name:
            yield kind
            yield from _classes_in(kind, module)


def shape_of(kind: type) -> str | None:
    """Return the kind of a class, and its fields or members in order; None for any other class."""
    if issubclass(kind, Enum):
        return _line("enum", [f"{name}={member.value!r}" for name, member in kind.__members__.items()])
    if issubclass(kind, msgspec.Struct):
        config = kind.__struct_config__
        tag = "" if config.tag is None else f" {config.tag_field}={config.tag!r}"
        form = "array" if config.array_like else "map"
        names = zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)
        return _line(f"struct {form}{tag}", [name if name == sent else f"{name}={sent}" for name, sent in names])
    if is_typeddict(kind):
        return _line("dict", list(kind.__annotations__))
    if issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return _line("tuple", list(kind._fields))
    return None


def _line(kind: str, fields: list[str]) -> str:
    return f"{kind}: {' '.join(fields)}"


if __name__ == "__main__":
    RECORD.write_text(json.dumps(shapes(), indent=0, sort_keys=True) + "\n")
