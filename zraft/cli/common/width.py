"""The width of text on a terminal, in columns: a wide character takes two, and a combining accent none.

Most text is ASCII. rich is slow to load, so only other text loads it.
"""

lazy from rich.cells import cell_len, set_cell_size


def width_of(text: str) -> int:
    """Return how many columns a line takes."""
    if text.isascii():
        return len(text)
    return cell_len(text)


def fit(text: str, width: int) -> str:
    """Return `text` shortened to `width` columns; a shortened text ends with ``…``."""
    if width_of(text) <= width:
        return text
    return f"{_cut(text, width - 1)}…" if width > 0 else ""


def _cut(text: str, width: int) -> str:
    """Return the longest beginning of `text` that fits into `width` columns."""
    if text.isascii():
        return text[:width]
    cut = set_cell_size(text, width)
    return cut if text.startswith(cut) else cut[:-1]  # rich puts a blank in place of half a wide character.
