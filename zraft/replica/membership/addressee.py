"""Drops messages that are addressed to another node, and warns of them.

Raft assumes that a message reaches the node to which it was sent, or none. A vote does not say for whom it is: a
candidate that gets another one's vote counts it, and may lead without an acknowledged entry. So each connection names
its addressee (`zraft.wire.addressing`), and every message passes here first.
"""

from collections.abc import Callable
from math import inf

import msgspec

from zraft.raft.types import NodeId
from zraft.text import one_line

LASTING_MS = 10_000.0
"""How long a warning lasts after the last misaddressed message, and how often it is logged."""
WARNINGS_MAX = 16
"""How many warnings there are at a time. A sender can name any number of addressees."""
_NAME_MAX = 64


class _Mistake(msgspec.Struct):
    """Tracks the misaddressed messages that were meant for one other node."""

    sender: str
    """The sender of the last misaddressed message."""
    last_at: float
    logged_at: float = -inf


class Addressee:
    """Decides whether a message is addressed to this node, and warns of those that are not."""

    def __init__(self, me: NodeId, now_ms: Callable[[], float], warn: Callable[[str], None]) -> None:
        self._me = me
        self._now_ms = now_ms
        self._warn = warn
        self._mistakes: dict[tuple[NodeId, bool], _Mistake] = {}
        """The recent misaddressed traffic, by addressee and by whether clients sent it."""

    def accepts(self, addressee: NodeId | None, sender: str, *, is_client: bool = False) -> bool:
        """Return whether a message is addressed to this node or to none; otherwise record a warning.

        A client for which any node will do names no addressee.
        """
        if addressee is None or addressee == self._me:
            return True
        now = self._forget_old()
        key = (addressee[:_NAME_MAX], is_client)
        if key in self._mistakes or len(self._mistakes) < WARNINGS_MAX:
            mistake = self._mistakes.setdefault(key, _Mistake(sender, now))
            mistake.sender = sender
            mistake.last_at = now
            if now >= mistake.logged_at + LASTING_MS:
                mistake.logged_at = now
                self._warn(self._text(*key))
        return False

    def mistaken_for(self) -> list[NodeId]:
        """Return the nodes whose peer messages have recently arrived here by mistake."""
        self._forget_old()
        return sorted(one_line(addressee) for addressee, is_client in self._mistakes if not is_client)

    def warnings(self) -> list[str]:
        """Return a sentence for each node whose messages have arrived here lately."""
        self._forget_old()
        # If peers and clients make the same mistake, the warning about the peers is enough.
        known = [
            (node, is_client)
            for node, is_client in self._mistakes
            if not is_client or (node, False) not in self._mistakes
        ]
        return [self._text(*key) for key in sorted(known)]

    def _forget_old(self) -> float:
        """Drop the expired records of misaddressed messages, and return the current time."""
        now = self._now_ms()
        self._mistakes = {key: each for key, each in self._mistakes.items() if now < each.last_at + LASTING_MS}
        return now

    def _text(self, addressee: NodeId, is_client: bool) -> str:
        sender = "a client" if is_client else self._mistakes[addressee, is_client].sender
        return one_line(
            f"messages for {addressee} arrive here, and are dropped: {sender} has an address for {addressee} that"
            f" leads to {self._me}; nodes may have swapped addresses, or a name server or a configuration is outdated"
        )
