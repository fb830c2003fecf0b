"""A remark among the lines that a command prints."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Note:
    """A line that is printed after ``note:``."""

    text: str

    def __str__(self) -> str:
        return f"note: {self.text}"
