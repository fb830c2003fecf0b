"""Aligns the labelled lines of ``job status`` and ``hooks check``."""

from collections.abc import Sequence

Field = tuple[str, str]
"""A label and its text. An empty label continues the field above."""


def aligned(fields: Sequence[Field]) -> list[str]:
    """Return a line for each field, with all texts in one column."""
    labels = [_heading(label) for label, _ in fields]
    width = max(map(len, labels), default=0)
    return [f"{label:<{width}}  {text}" for label, (_, text) in zip(labels, fields, strict=True)]


def _heading(label: str) -> str:
    """Return a label with a capital and a colon. One that has capitals, such as ``Floating IPs``, keeps them."""
    if not label:
        return ""
    text = label.capitalize() if label.islower() else label
    return f"{text}:"
