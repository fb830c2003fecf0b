#!/usr/bin/env python3
"""Writes the manual's Python reference from signatures and docstrings. Run it after a change of either.

`python_reference.md` is the outline of the page. It lists each name by hand, because a name on the page is public for
good. These lines of it are replaced:

* ``::: call PATH``: the signature and docstring of a function or a constructor.
* ``::: about PATH``: only the docstring.
* ``::: members PATH NOUN NAME...``: an item for each of these members of a class or module, shown as ``NOUN.NAME``.
* ``::: request PATH FIELD...``: an item for a record that programs create, with these fields.
* ``::: result PATH FIELD...``: the same for a record that programs only read.

Docstrings have numpy's format. Their section "Notes" is for contributors, and stays off the page.
"""

import ast
import enum
import functools
import inspect
import itertools
import pkgutil
import re
import textwrap
from collections.abc import Iterable
from pathlib import Path
from typing import Any, TypeVar

PAGE = Path(__file__).parents[2] / "zraft" / "docs" / "reference" / "python-api.md"
OUTLINE = Path(__file__).with_suffix(".md")
WIDTH = 80
SECTIONS = {"", "Parameters", "Returns", "Raises", "Attributes", "Notes"}
HIDDEN_PARAMETERS = {"self", "note", "unconfirmed"}
"""The last two serve zraft's own commands."""


def page() -> str:
    """Return the text of the page."""
    return "".join(f"{expand(line)}\n" for line in OUTLINE.read_text(encoding="utf-8").splitlines())


def expand(line: str) -> str:
    """Return what the page has for a line of the outline."""
    if not line.startswith(":::"):
        return line
    _, kind, path, *words = line.split()
    target = pkgutil.resolve_name(path)
    match kind:
        case "call":
            return f"```py\n{path}({_parameters(target)})\n```\n\n{_markdown(_docstring(target))}"
        case "about":
            return _markdown(_docstring(target))
        case "members":
            return "\n\n".join(_member(target, words[0], name) for name in words[1:])
        case "request":
            return _record(f"{target.__name__}({_parameters(target, words)})", target, words)
        case "result":
            return _record(target.__name__, target, words)
    raise ValueError(f"{OUTLINE.name} has an unknown kind of line: {line}")


def _member(owner: Any, noun: str, name: str) -> str:
    member = getattr(owner, name, None)
    if inspect.isfunction(member):
        return _item(f"`{noun}.{name}({_parameters(member)})`{_result(member)}: {_docstring(member)}")
    text = _attribute(owner, name)
    if not text:
        raise ValueError(f"{owner.__name__}.{name} has no docstring")
    return _item(f"`{noun}.{name}`: {text}")


def _record(title: str, record: type, fields: list[str]) -> str:
    """Return the item of a record. Fields without a docstring share one line."""
    texts = {name: _attribute(record, name) for name in fields}
    plain = ", ".join(f"`{name}`" for name, text in texts.items() if not text)
    lines = [f"* `{name}`: {' '.join(text.split())}" for name, text in texts.items() if text]
    if plain and title == record.__name__:
        lines.insert(0, f"* {plain}")
    summary = _sections(_docstring(record))[""]
    return _item("\n".join([f"`{title}`: {summary}\n", *lines]))


def _parameters(function: Any, only: Iterable[str] = ()) -> str:
    """Return the parameters with their defaults. Annotations are left out, since some name internal types."""
    parameters = inspect.signature(function).parameters
    shown: list[str] = []
    for name in only or parameters:
        if name in HIDDEN_PARAMETERS:
            continue
        parameter = parameters[name]
        if parameter.kind is parameter.KEYWORD_ONLY and not any(each.startswith("*") for each in shown):
            shown.append("*")
        if parameter.default is parameter.empty:
            shown.append(str(parameter.replace(annotation=parameter.empty)))
        else:
            shown.append(f"{name}={_default(parameter.default)}")
    return ", ".join(shown)


def _default(value: object) -> str:
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}.{value.name}"
    if isinstance(value, type):
        return value.__name__
    return repr(value).replace("'", '"')


def _result(function: Any) -> str:
    """Return an arrow and the type of the result, without modules; nothing if the type would tell nothing."""
    kind = inspect.signature(function).return_annotation
    if kind in (None, type(None), Any) or isinstance(kind, TypeVar):
        return ""
    name = re.sub(r"\w+\.|'", "", inspect.formatannotation(kind))
    return f" → `{name}`"


def _docstring(target: Any) -> str:
    if not target.__doc__:
        raise ValueError(f"{target} has no docstring")
    return inspect.cleandoc(target.__doc__)


def _attribute(owner: type, name: str) -> str:
    """Return the docstring of a property, field or attribute; empty if it has none. Raise if it does not exist."""
    for base in owner.__mro__:
        if base.__module__.startswith("zraft.") and name in _attributes(base):
            return _attributes(base)[name]
    member = getattr(owner, name)
    return _docstring(member) if isinstance(member, property | functools.cached_property) else ""


@functools.cache
def _attributes(owner: type) -> dict[str, str]:
    """Return the section "Attributes" of a class, and the strings below its assignments, which only the source has."""
    texts = _entries(_sections(_docstring(owner)).get("Attributes", ""))
    for node in ast.walk(ast.parse(inspect.getsource(owner))):
        for pair in itertools.pairwise(ast.iter_child_nodes(node)):
            match pair:
                case (ast.AnnAssign(target) | ast.Assign([target]), ast.Expr(ast.Constant(str(text)))):
                    texts[ast.unparse(target).removeprefix("self.")] = inspect.cleandoc(text)
    return texts


def _sections(docstring: str) -> dict[str, str]:
    """Return the sections by their headings. The text before the first heading has the empty one."""
    parts = ["", *re.split(r"\n\n(\w+)\n-+\n", docstring)]
    return dict(zip(parts[::2], parts[1::2], strict=True))


def _entries(section: str) -> dict[str, str]:
    """Return the indented texts of a section such as "Parameters", by the names above them."""
    found = re.findall(r"(?m)^(\S.*?)(?: : .*)?((?:\n+ .*)+)", section)
    return {name: " ".join(text.split()) for name, text in found}


def _markdown(docstring: str, width: int = WIDTH) -> str:
    sections = _sections(docstring.replace("``", "`"))
    if unknown := sections.keys() - SECTIONS:
        raise ValueError(f"the page cannot show the sections {sorted(unknown)} of this docstring: {docstring}")
    items = []
    for names, text in _entries(sections.get("Parameters", "")).items():
        items.append(f"* `{names.replace(', ', '`, `')}`: {text}")
    for text in _entries(sections.get("Returns", "")).values():
        items.append(f"* Returns: {text}")
    for name, text in _entries(sections.get("Raises", "")).items():
        items.append(f"* Raises `{name}`: {text}")
    paragraphs = [*sections[""].split("\n\n"), "\n".join(items)]
    return "\n\n".join(_paragraph(each, width) for each in paragraphs if each)


def _paragraph(text: str, width: int) -> str:
    """Wrap a paragraph or a list anew, but never inside code."""
    if text.startswith("* "):
        return "\n".join(_item(each, width) for each in re.split(r"(?m)^\* ", text)[1:])
    joined = re.sub(r"`[^`]*`", lambda code: code[0].replace(" ", "\N{NO-BREAK SPACE}"), " ".join(text.split()))
    wrapped = textwrap.fill(joined, width, break_long_words=False, break_on_hyphens=False)
    return wrapped.replace("\N{NO-BREAK SPACE}", " ")


def _item(docstring: str, width: int = WIDTH) -> str:
    return "* " + textwrap.indent(_markdown(docstring, width - 2), "  ").lstrip()


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
