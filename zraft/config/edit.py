"""Changes single values in the text of a configuration file. All comments, and the layout of all other keys, stay.

A `Place` is the path to a value, such as ``("hooks", "leader")``. Each change is made twice: in the text, and in the
parsed document. If the new text does not parse to the new document, the change raises `UnusualLayout`.

YAML has two styles: *flow* style has brackets and commas, and *block* style has one entry in each line.

A `node` is one of PyYAML's syntax tree. Its `start_mark` and `end_mark` are positions in the text.
"""

import json
import os
import re
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import yaml

from zraft.config.yaml_reader import Place, read
from zraft.errors import ConfigError
from zraft.files import keep_owner, replace_text, why_unwritable

_PLAIN_KEY = re.compile(r"(?!(?:yes|no|on|off|true|false|null)$)[a-z][a-z_]*")
"""YAML reads such a key as text without quotes."""
_NOT_LITERAL = re.compile(r"[\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")
"""JSON leaves these characters as they are, but YAML refuses them or takes them for line breaks."""
_COMMENT = re.compile(r"#[^\r\n]*")
_REST_OF_LINE = re.compile(r"[^\r\n]*")


class UnusualLayout(ConfigError):
    """A value cannot be changed without harm to the rest of its file."""

    def __init__(self, place: Place) -> None:
        key = ".".join(map(str, place))
        super().__init__(f"{key}: cannot be changed automatically in this format; change the file by hand")


def with_option(text: str, section: str, key: str, value: Any) -> str:
    """Return the text of a valid file with one option set."""
    return with_value(text, (section, key), value)


def with_value(text: str, place: Place, value: Any) -> str:
    """Return the text of a valid file with a value set. The position after the end of a list appends to that."""
    wanted = read(text).value or {}
    parent = _parent(wanted, place)
    if isinstance(parent, list):
        parent.append(value)
    elif place[-1] in parent and parent[place[-1]] == value:
        return text
    else:
        parent[place[-1]] = value
    return _checked(_Source(text, place).set(value), wanted, place)


def without(text: str, place: Place) -> str:
    """Return the text of a valid file without a key or an item of a list."""
    wanted = read(text).value
    del _parent(wanted, place)[place[-1]]
    return _checked(_Source(text, place).remove(), wanted, place)


def rewrite(file: Path, text: str) -> None:
    """Replace the text of a configuration file, keeping its owner and mode; raise `ConfigError` on failure."""
    target = Path(os.path.realpath(file))
    try:
        replace_text(target, text, target.stat().st_mode & 0o777, is_user_file=True)
    except OSError as error:
        raise ConfigError(f"{file}: cannot be changed: {why_unwritable(error)}") from error


def keep_copy(file: Path) -> Path:
    """Copy a file, with its owner and mode, to a free name beside it; return that. Raises like `rewrite`."""
    suffixes = (f".old.{number}" if number > 1 else ".old" for number in count(1))
    names = (file.with_name(file.name + suffix) for suffix in suffixes)
    copy = next(each for each in names if not os.path.lexists(each))
    try:
        with open(os.open(copy, os.O_WRONLY | os.O_CREAT | os.O_EXCL, file.stat().st_mode & 0o777), "wb") as target:
            keep_owner(target.fileno(), file)
            target.write(file.read_bytes())
    except OSError as error:
        raise ConfigError(f"{copy}: cannot be written: {why_unwritable(error)}") from error
    return copy


def _parent(document: Any, place: Place) -> Any:
    """Return the map or list that holds a place, and create the maps that are missing on the way."""
    for step in place[:-1]:
        if isinstance(document, dict) and document.get(step) is None:
            document[step] = {}
        document = document[step]
    return document


def _checked(text: str, wanted: Any, place: Place) -> str:
    """Return the text if it parses to `wanted`; else raise `UnusualLayout`."""
    found = read(text)
    if found.mistakes or found.value != wanted:
        raise UnusualLayout(place)
    return text


class _Source:
    """The text of a file, prepared for one change at a place. The end of the path to that place may not exist yet."""

    def __init__(self, text: str, place: Place) -> None:
        self._text = text
        self._newline = "\r\n" if "\r\n" in text else "\n"
        try:  # The loader in Python counts characters as `str` does, but refuses tabs that libyaml takes.
            root = yaml.compose(text.replace("\t", " "), yaml.SafeLoader)
        except yaml.YAMLError:
            raise UnusualLayout(place) from None
        self._masked = self._mask(root)
        """The text with an x for each character of a scalar; so each # begins a comment."""
        self._syntax = _COMMENT.sub(lambda comment: " " * len(comment[0]), self._masked)
        """The masked text with blanks in place of its comments, so that a search finds only YAML's punctuation."""
        self._parent: Any = None
        self._key: Any = None
        self._node: Any = root
        """The deepest node on the way to the place, with its `_parent` and its `_key` in that."""
        self._missing = place
        """The steps of the place that lie below `_node`, and do not exist yet."""
        while self._missing and (found := _child(self._node, self._missing[0])):
            self._parent = self._node
            self._key, self._node = found
            self._missing = self._missing[1:]

    def set(self, value: Any) -> str:
        """Return the text with this value at the place."""
        node = self._node
        # Wrap the value in the maps and lists that do not exist yet.
        for step in reversed(self._missing):
            value = {step: value} if isinstance(step, str) else [value]
        if self._missing and (isinstance(node, yaml.CollectionNode) or self._parent is None):
            return self._add(value)
        if self._missing and not self._parent.flow_style:  # An empty section.
            at = self._line_end(self._end(node))
            self._text = self._insert(at, _block(value), self._key.start_mark.column + 2)
            return self._replace(self._key.end_mark.index, self._end(node), ":")
        return self._replace(self._key.end_mark.index, self._end(node), f": {in_one_line(value)}")

    def remove(self) -> str:
        """Return the text without the entry at the place, its dash or comma, and its line if that becomes empty."""
        begin = (self._key or self._node).start_mark.index
        end = self._end(self._node)
        if not self._parent.flow_style:
            if not self._key:  # An item of a list begins at its dash.
                begin = self._syntax.rindex("-", 0, begin)
        elif self._syntax[:begin].rstrip().endswith(","):
            begin = self._syntax.rindex(",", 0, begin)
        elif self._syntax[end:].lstrip().startswith(","):
            end = self._syntax.index(",", end) + 1
        first = self._line_start(begin)
        last = self._line_end(end)
        if not (self._text[first:begin] + self._text[end:last]).strip():
            begin = first
            end = self._text.find("\n", last) + 1 or last  # After the line break, if there is one.
        return self._replace(begin, end, "")

    def _add(self, entry: Any) -> str:
        """Return the text with a new entry at the end of `_node`. `entry` is a map or list with just that entry."""
        node = self._node
        if getattr(node, "flow_style", False):
            at = self._end(_children(node)[-1]) if node.value else node.start_mark.index + 1
            gap = " " if self._text.endswith(":", 0, at) else ""  # After a key without a value.
            comma = ", " if node.value else ""
            without_brackets = in_one_line(entry)[1:-1]
            return self._replace(at, at, f"{gap}{comma}{without_brackets}")
        if isinstance(node, yaml.SequenceNode):
            dash = self._syntax.rindex("-", 0, node.value[0].start_mark.index)
            return self._insert(
                self._line_end(self._end(node)), [f"- {in_one_line(entry[0])}"], dash - self._line_start(dash)
            )
        column = node.start_mark.column if isinstance(node, yaml.MappingNode) else 0
        if self._parent is not None or column or "\n..." in self._syntax:  # Three dots end a YAML document.
            return self._insert(self._line_end(self._end(node)), _block(entry), column)
        # A generated file ends with the section's heading as a comment, above commented examples. Use that place.
        if heading := re.search(rf"^# {self._missing[0]}:(?=(\r?\n(#[^\r\n]*)?)*\Z)", self._text, re.MULTILINE):
            return self._text[: heading.start()] + self._newline.join(_block(entry)) + self._text[heading.end() :]
        return self._newline.join([self._text.removesuffix(self._newline), *_block(entry), ""])

    def _insert(self, at: int, lines: list[str], column: int) -> str:
        """Return the text with these lines, indented to `column`, after the line that ends at `at`."""
        return self._text[:at] + "".join(f"{self._newline}{' ' * column}{line}" for line in lines) + self._text[at:]

    def _replace(self, begin: int, end: int, new: str) -> str:
        """Replace a part of the text. The comments in that part move to lines of their own above it."""
        text = self._text
        first = self._line_start(begin)
        indent = " " * (len(text[first:]) - len(text[first:].lstrip(" ")))
        comments = "".join(indent + each + self._newline for each in _COMMENT.findall(self._masked, begin, end))
        return text[:first] + comments + text[first:begin] + new + text[end:]

    def _mask(self, root: yaml.Node | None) -> str:
        characters = list(self._text)
        for scalar in _scalars(root):
            begin = scalar.start_mark.index
            end = self._end(scalar)
            # The first line of a block scalar may have a comment, and so is not masked.
            begin = min(end, self._line_end(begin) + 1) if scalar.style in ("|", ">") else begin
            characters[begin:end] = "x" * (end - begin)
        return "".join(characters)

    def _end(self, node: yaml.Node) -> int:
        """Return where the last value of a node ends. The mark of a block includes the comments after it."""
        if isinstance(node, yaml.CollectionNode) and not node.flow_style:
            return self._end(_children(node)[-1])
        begin = int(node.start_mark.index)
        return begin + len(self._text[begin : node.end_mark.index].rstrip())

    def _line_start(self, at: int) -> int:
        """Return where the line with this position starts."""
        return self._text.rfind("\n", 0, at) + 1

    def _line_end(self, at: int) -> int:
        return next(_REST_OF_LINE.finditer(self._text, at)).end()


def _child(node: yaml.Node | None, step: str | int) -> tuple[yaml.Node | None, yaml.Node] | None:
    """Return the key and the value at one step below a node; None if there are none. A list item has no key."""
    if isinstance(node, yaml.MappingNode):
        return next(((key, value) for key, value in node.value if key.value == step), None)
    is_there = isinstance(node, yaml.SequenceNode) and int(step) < len(node.value)
    return (None, node.value[step]) if node is not None and is_there else None


def _children(node: yaml.Node) -> list[yaml.Node]:
    return [each for pair in node.value for each in pair] if isinstance(node, yaml.MappingNode) else node.value


def _scalars(node: yaml.Node | None) -> Iterator[yaml.ScalarNode]:
    if isinstance(node, yaml.ScalarNode):
        yield node
    elif node is not None:
        for child in _children(node):
            yield from _scalars(child)


def _key(key: str) -> str:
    return key if _PLAIN_KEY.fullmatch(key) else json.dumps(key)


def in_one_line(value: Any) -> str:
    """Return a value as YAML in flow style."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_key(key)}: {in_one_line(each)}" for key, each in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(in_one_line, value))}]"
    return _NOT_LITERAL.sub(lambda found: f"\\u{ord(found[0]):04x}", json.dumps(value, ensure_ascii=False))


def _block(pairs: dict[str, Any]) -> list[str]:
    """Return the lines of a map in block style."""
    lines = []
    for key, value in pairs.items():
        if isinstance(value, dict):
            lines += [f"{_key(key)}:", *(f"  {line}" for line in _block(value))]
        else:
            lines.append(f"{_key(key)}: {in_one_line(value)}")
    return lines
