"""Renders a page of the manual for a terminal, with rich."""

import re
from typing import ClassVar

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import CodeBlock, Markdown, MarkdownElement, TableElement
from rich.segment import Segment
from rich.syntax import Syntax
from rich.table import Table
from rich.theme import Theme

_LINKED_COMMAND = re.compile(r"\[(`zraft help [\w-]+`)\]\([^)]*\)")
"""A link whose text already says how to get there."""
_WIDTH_MAX = 120
_CODE_THEME = "ansi_light"
_THEME = Theme({"markdown.code": "cyan", "markdown.link_url": "dim"})
"""Both use the terminal's own colours, and no background."""


class _Code(CodeBlock):
    """A block of code whose lines stay whole, so that they can be copied."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        code = self.text.plain.rstrip()
        for line in Syntax(code, self.lexer_name, theme=self.theme).highlight(code).split():
            if options.max_width < console.width:  # In a list, rich cuts off what is not wrapped.
                yield line
            else:
                yield from line.render(console)
                yield Segment.line()


class _Table(TableElement):
    """A table that breaks a long word, which rich would cut off."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for table in super().__rich_console__(console, options):
            if isinstance(table, Table):
                table.show_edge = False
                table.show_lines = True
                for column in table.columns:
                    column.overflow = "fold"
            yield table


class _Page(Markdown):
    elements: ClassVar[dict[str, type[MarkdownElement]]] = {
        **Markdown.elements,
        "fence": _Code,
        "code_block": _Code,
        "table_open": _Table,
    }


def render(markdown: str, width: int, *, colour: bool) -> str:
    """Return the page for a terminal with `width` columns. Only lines of code may be longer."""
    markdown = _LINKED_COMMAND.sub(r"\1", markdown)
    page = _Page(markdown, code_theme=_CODE_THEME, hyperlinks=False)
    for block in page.parsed:
        for token in block.children or ():
            if token.type == "link_open":
                token.attrs["href"] = _target(str(token.attrs["href"]))
    console = Console(width=min(width, _WIDTH_MAX), color_system="standard" if colour else None, theme=_THEME)
    with console.capture() as captured:
        console.print(page, crop=False)
    return "".join(f"{line.rstrip()}\n" for line in captured.get().splitlines())


def _target(link: str) -> str:
    """Return the command that shows the page behind `link`, or the link itself if it leads elsewhere."""
    if link.endswith("configuration.yaml"):
        return "zraft help configuration"
    found = re.fullmatch(r"(?:\.\./\w+/)?([\w-]+)\.md(#.*)?", link)
    if found is None:
        return link
    topic, anchor = found.groups()
    return f"zraft help {topic}, {anchor}" if anchor else f"zraft help {topic}"
