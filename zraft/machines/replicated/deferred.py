"""What Python evaluates only when it is used: annotations, and lazy imports."""

import annotationlib
import builtins
import inspect
import re
from collections.abc import Iterator
from contextlib import suppress
from types import LazyImportType, ModuleType
from typing import Any

from zraft.machines.replicated import models
from zraft.machines.replicated.reading import MARK

_NAME = re.compile(r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\.\w+|\w+=|(\w+)""")
"""Matches a name in the text of an annotation, as its group. The other branches skip strings, attributes and keywords.

The text need not be valid Python: a lambda appears as its `repr`.
"""


def carry_out_imports(module: ModuleType) -> None:
    """Carry out the lazy imports of a module, so that all nodes know the same classes, whatever has run so far."""
    for name, each in list(vars(module).items()):
        if type(each) is LazyImportType:
            with suppress(ImportError):  # It may be optional. If the class uses it, that use raises the error.
                getattr(module, name)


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
