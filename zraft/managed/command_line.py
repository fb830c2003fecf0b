"""The name of a managed service, and the command line of ``zraft-managed``."""

import re
from collections.abc import Sequence

PROGRAM = "zraft-managed"
ON_PATH = ("/usr/bin/env", PROGRAM)
"""How a hook names the program."""
GROUP_FILE = "_ZRAFT_GROUP_FILE"
"""The variable that names the node's file for `zraft.managed.process_group`."""
NODE = re.compile(r"\$ZRAFT_NODE(?![A-Za-z0-9_])|\$\{ZRAFT_NODE\}")
"""The only variable in a name."""
_NAMES = {
    "systemd": re.compile(r"[A-Za-z0-9:_.@\\-]{1,255}"),
    "docker": re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,254}"),
    "supervisord": re.compile(r"(?:[^\s:/*$]{1,255}:)?[^\s:/*$]{1,255}"),
}
"""What each manager allows as the name of one service. None allows a pattern."""
_EXAMPLES = "systemd:nginx.service, docker:NAME or supervisord:NAME"


def split(text: str, node: str) -> tuple[str, str]:
    """Return the manager and the name of a node's service; raise `ValueError`, with the fix, for an invalid text."""
    manager, _, written = text.partition(":")
    if manager not in _NAMES or not written:
        raise ValueError(f"must name a manager and a service, as in {_EXAMPLES}")
    name = NODE.sub(lambda _: node, written)
    if not (_NAMES[manager].fullmatch(name) and name.isprintable()):
        raise ValueError(f"{written!r} is not the name of one service of {manager}; only $ZRAFT_NODE is replaced")
    return manager, name


def words_for(action: str, text: str) -> tuple[str, ...]:
    """Return the command that does ``run`` or ``kill`` for the service ``MANAGER:NAME``."""
    return (*ON_PATH, action, text)


def service_in(words: Sequence[str]) -> str | None:
    """Return the ``MANAGER:NAME`` of a command of `words_for`; None for any other command."""
    return words[-1] if tuple(words[:-2]) == ON_PATH else None
