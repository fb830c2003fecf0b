"""Formats log lines for the journal of systemd.

The journal has its own timestamps, and takes the level from a prefix (systemd.exec(5), sd-daemon(3)).
"""

import os

_PRIORITIES = {"CRITICAL": 2, "ERROR": 3, "WARNING": 4, "INFO": 6, "SUCCESS": 6}
_DEBUG = 7


def is_journal(descriptor: int) -> bool:
    """Return whether a descriptor leads to the journal.

    systemd names the journal's stream in JOURNAL_STREAM. That the variable is set proves nothing, since a child
    inherits it even if its output goes elsewhere.
    """
    try:
        found = os.fstat(descriptor)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}"


def with_level(level: str, text: str) -> str:
    """Return the lines of a text, each with the prefix of a level."""
    return "".join(f"<{_PRIORITIES.get(level, _DEBUG)}>{line}\n" for line in text.removesuffix("\n").split("\n"))
