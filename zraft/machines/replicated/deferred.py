"""What Python evaluates only when it is used: annotations, and lazy imports."""

import annotationlib
import builtins
import functools
import gc
import importlib
import inspect
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import accumulate
from types import LazyImportType, ModuleType
from typing import Any

from zraft.machines.replicated import models
from zraft.machines.replicated.reading import MARK
from zraft.machines.replicated.source import scope_of
from zraft.machines.user.tracebacks import is_own_file

_NAME = re.compile(r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\.\w+|\w+=|(\w+)""")
"""Matches a name in the text of an annotation, as its group. The other branches skip strings, attributes and keywords.

The text need not be valid Python: a lambda appears as its `repr`.
"""
_put_off: set[tuple[str, str]] = set()
"""The imports for `is_put_off`, each as the name of a module and a name in it."""


@functools.cache
def carry_out_imports(kind: type) -> list[ModuleType]:
    """Carry out the lazy imports of a class's module, and of the user's own modules behind it; return all of these.

    So all nodes know the same classes, whatever has run so far. The user's own modules are those in the package of the
    class, and those that are not installed. The lazy imports within a library stay lazy.
    """
    if (first := sys.modules.get(kind.__module__)) is None:
        return []
    for name in _lazy_names(first):
        with suppress(ImportError):  # It may be optional. If the class uses it, that use raises the error.
            getattr(first, name)
    found = [first]
    for module in found:  # The list grows meanwhile.
        for name in _lazy_names(module) if module is not first else ():
            _attempt(module.__name__, name, functools.partial(getattr, module, name))
        for path in _imported_by(module):
            other = sys.modules.get(path)
            if other is not None and other not in found and _is_own(other, first):
                found.append(other)
    return found


def is_put_off(module: Any, name: str) -> bool:
    """Return whether a name in a module has its object only because of `carry_out_imports`, and had none in zraft 0.22.

    That release has carried out only the lazy imports of the class's module, and of a dotted name only the first part.
    """
    return type(module) is ModuleType and (module.__name__, name) in _put_off


def _lazy_names(module: ModuleType) -> list[str]:
    return [name for name, each in list(vars(module).items()) if type(each) is LazyImportType]


def _imported_by(module: ModuleType) -> Iterator[str]:
    """Yield the names of the modules that a module's source may import, and carry out each ``lazy import a.b``."""
    scope = scope_of(module)
    for path, names in scope.imports() if scope else ():
        is_lazy = not names and path in sys.lazy_modules
        for each in accumulate(path.split("."), "{}.{}".format):
            if is_lazy and "." in each and each not in sys.modules:
                package, _, name = each.rpartition(".")
                _attempt(package, name, functools.partial(importlib.import_module, each))
            yield each
        yield from (f"{path}.{name}" for name in names)


def _attempt(module: str, name: str, load: Callable[[], object]) -> None:
    """Carry out the import of a name in a module, and note it for `is_put_off`.

    It may fail, since it may work only in another program, such as a client. If the class uses it, that use raises.
    """
    _put_off.add((module, name))
    try:
        load()
    except Exception, SystemExit:  # noqa: BLE001 - the import stays lazy, and raises again at its first use
        has_failed = True
    else:
        has_failed = False
    if has_failed:
        gc.collect()  # Or the subclasses that the module has defined before it failed would stay for a random time.


def _is_own(module: ModuleType, first: ModuleType) -> bool:
    """Return whether a module is not installed, or is in the package of the module `first`."""
    if not issubclass(type(module), ModuleType) or not (file := vars(module).get("__file__")):
        return False
    package = module.__name__.partition(".")[0]
    return is_own_file(file) or (package != "zraft" and package == first.__name__.partition(".")[0])


def hidden_types(kind: type) -> Iterator[str]:
    """Yield a mistake for each field or method that hides a type in the annotations of its class, with the fix.

    Python looks up the names of an annotation in the finished class first. So ``date: date`` names the field's slot or
    default, and ``list[str]`` a method named ``list``.
    """
    for base in kind.__mro__:
        methods = [each for each in vars(base).values() if inspect.isfunction(each) and hasattr(each, MARK)]
        for annotated in (base, *methods):
            for name in _hidden_in(getattr(annotated, "__annotate__", None), _removed_defaults(base)):
                fix = f"write builtins.{name} there" if hasattr(builtins, name) else "import that under another name"
                yield f"{base.__name__}.{name} hides the other {name} in the annotations of its class; {fix}"


def _removed_defaults(kind: type) -> dict[str, Any]:
    """Return the defaults that pydantic has taken out of a model's class, after it has evaluated the annotations."""
    if not models.is_model(kind):
        return {}
    fields = models.declared(kind)
    return {
        name: fields[name].default
        for name, annotation in annotationlib.get_annotations(kind, format=annotationlib.Format.FORWARDREF).items()
        if name in fields
        and _has_default(fields[name])
        # A default within `Annotated` has never been in the class.
        and not any(map(_has_default, getattr(annotation, "__metadata__", ())))
    }


def _has_default(value: Any) -> bool:
    """Return whether an object is a `FieldInfo` of pydantic with a default."""
    return hasattr(value, "is_required") and not value.is_required()


def _hidden_in(annotate: Any, removed: dict[str, Any]) -> Iterator[str]:
    """Yield the names that stand for a class or module around a class, but for something else within it."""
    if not inspect.isfunction(annotate):
        return
    cells = dict(zip(annotate.__code__.co_freevars, annotate.__closure__ or (), strict=True))
    # Not `vars` of the class: dataclasses and attrs add slots to a copy of it, which the annotations do not see.
    within = removed | cells["__classdict__"].cell_contents if "__classdict__" in cells else {}
    around = vars(builtins) | annotate.__globals__
    hiding = {name for name in within if _names_types(around.get(name)) and not _names_types(within[name])}
    if hiding:
        yield from (name for name in _names_used_by(annotate) if name in hiding)


def _names_used_by(annotate: Any) -> list[str]:
    """Return the names that annotations look up. Those in quotes look up none."""
    try:
        texts = annotationlib.call_annotate_function(annotate, annotationlib.Format.STRING)
    except TypeError:  # Python cannot give the text of annotations that contain an f-string.
        return []
    values = annotationlib.call_annotate_function(annotate, annotationlib.Format.FORWARDREF)
    unquoted = [text for key, text in texts.items() if values[key] != text]
    return [name for text in unquoted for name in _NAME.findall(text) if name]


def _names_types(value: Any) -> bool:
    """Return whether an object is a class, a module, or a generic class or alias, such as ``list[int]``."""
    return issubclass(type(value), (type, ModuleType)) or type(value).__module__ in ("typing", "types")
