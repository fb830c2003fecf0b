"""Where the modules of the user's state machines are looked for.

Directories go to the end of ``sys.path``, so that a ``random.py`` in one cannot replace a module that zraft needs. Only
the modules that are named as machines are taken from them first.
"""

import os
import sys
from collections.abc import Iterable, Sequence
from importlib.machinery import ModuleSpec, PathFinder

from zraft.config import Config
from zraft.config.machine_list import last_places
from zraft.errors import UnfitMachine


class _Pinned:
    """A finder for ``sys.meta_path`` that imports some modules from fixed files, whatever ``sys.path`` says."""

    def __init__(self) -> None:
        self.specs: dict[str, ModuleSpec] = {}

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return self.specs.get(name)


_PINNED = _Pinned()


def look_as_configured(config: Config) -> None:
    """Make the modules of `config.machines` importable; raises as `look_in` does."""
    look_in(config.modules.path, config.machines.values())
    for class_path in config.machines.values():
        # `last_places` are the directories that are searched last. Take the first that has the module, if any.
        fallback = [each for each in last_places(config) if find(class_path, [each])][:1]
        _append(fallback)
        if _top_name(class_path) in (*sys.stdlib_module_names, "test"):  # No machine is in the standard library.
            look_in([*config.modules.path, *fallback], [class_path])


def look_in(directories: Sequence[str], classes: Iterable[str]) -> None:
    """Have the modules of `classes`, each ``pkg.mod:Class``, imported from the first of `directories` that has them.

    Raises
    ------
    UnfitMachine
        Such a module has the name of another one, which is in use.
    """
    for each in classes:
        _append(directories)
        spec = find(each, directories)
        if spec is not None and spec.origin is not None and spec.name != "zraft":
            pin(spec)


def find(class_path: str, directories: Sequence[str]) -> ModuleSpec | None:
    """Return the module or package with which ``pkg.mod:Class`` begins, if one of `directories` has it."""
    return PathFinder.find_spec(_top_name(class_path), list(directories))


def pin(spec: ModuleSpec) -> None:
    """Have a module imported from the file of `spec`; raises as `look_in` does."""
    if spec.name in sys.modules:
        loaded = getattr(sys.modules[spec.name], "__file__", None) or ""
        if os.path.realpath(loaded) != os.path.realpath(spec.origin or ""):
            raise UnfitMachine(f"{spec.origin}: zraft itself uses a module named {spec.name}; give yours another name")
        return
    _PINNED.specs[spec.name] = spec
    if _PINNED not in sys.meta_path:
        sys.meta_path.insert(0, _PINNED)


def _top_name(class_path: str) -> str:
    return class_path.partition(":")[0].partition(".")[0]


def _append(directories: Sequence[str]) -> None:
    sys.path += [each for each in directories if each not in sys.path]
