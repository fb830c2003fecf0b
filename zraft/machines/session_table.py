"""The table of client sessions: the newest batch of each client and the answers to it (thesis §6.3).

The table is part of the replicated state. It changes only with log entries, and uses their time. Its limits are part of
the state too. Sessions are ordered by last use, so the first one expires next.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator

import msgspec

from zraft.wire.requests import SESSION_TTL_MS, SESSIONS_MAX

KEPT_BYTES_MAX = 256 << 20
"""Limit for the size of all kept answers; the same on every node, since it decides which sessions are removed."""


class Session(msgspec.Struct, array_like=True, gc=False):
    """One client's session."""

    number: int
    """Index of the log entry that registered it."""
    used_ms: int
    """Cluster time of its last entry; it expires once cluster time exceeds this by more than the time to live."""
    sequence: int = 0
    """Number of the newest batch applied; 0 before the first."""
    answers: bytes = b""
    """The answers to that batch, a msgpack list of bytes; kept encoded, since most are never needed again."""
    owner: str = ""
    """The public key that has opened it; empty for the secret."""

    def as_saved(self) -> tuple[object, ...]:
        """Return its fields for a snapshot."""
        # Old data: without an owner, they are those of the versions before 0.8.0.
        fields = (self.number, self.used_ms, self.sequence, self.answers)
        return (*fields, self.owner) if self.owner else fields


class SessionTable:
    """All client sessions.

    When the kept answers exceed `answers_bytes_max`, the least recently used sessions are removed, but never the one
    whose answers have just been added.
    """

    def __init__(self, answers_bytes_max: int = KEPT_BYTES_MAX) -> None:
        self.ttl_ms = SESSION_TTL_MS
        """Time to live: a session without an entry of its own for longer than this expires."""
        self.count_max = SESSIONS_MAX
        """Maximum number of sessions; a new one beyond that replaces the least recently used one."""
        self._answers_bytes_max = answers_bytes_max
        self._answers_bytes = 0
        self._sessions: OrderedDict[int, Session] = OrderedDict()
        """By number, ordered by last use."""

    def __len__(self) -> int:
        return len(self._sessions)

    def __iter__(self) -> Iterator[Session]:
        return iter(self._sessions.values())

    def limit(self, ttl_ms: int, count_max: int, now_ms: int) -> None:
        """Set the time to live and the maximum number of sessions, and remove the sessions that exceed them."""
        assert ttl_ms > 0, f"the time to live of sessions must be positive: {ttl_ms} ms"
        assert count_max > 0, f"at least one session must be allowed: {count_max}"
        self.ttl_ms = ttl_ms
        self.count_max = count_max
        self.expire(now_ms)
        while len(self._sessions) > count_max:
            self.end(next(iter(self._sessions)))

    def expire(self, now_ms: int) -> None:
        """Remove every session that was idle for longer than its time to live."""
        while self._sessions:
            oldest = next(iter(self._sessions.values()))
            if oldest.used_ms + self.ttl_ms >= now_ms:
                return
            self.end(oldest.number)

    @property
    def next_expiry_ms(self) -> int | None:
        """The last cluster time at which the next session to expire is still valid; None without sessions."""
        oldest = next(iter(self._sessions.values()), None)
        return None if oldest is None else oldest.used_ms + self.ttl_ms

    def register(self, number: int, now_ms: int, owner: str = "") -> None:
        """Add a session; if the table is full, remove the least recently used one."""
        assert number not in self._sessions, f"session {number} is registered already"
        if len(self._sessions) >= self.count_max:
            self.end(next(iter(self._sessions)))
        self._sessions[number] = Session(number, now_ms, owner=owner)

    def owner_of(self, number: int) -> str | None:
        """Return the owner of a session; None if there is none with that number."""
        session = self._sessions.get(number)
        return None if session is None else session.owner

    def sequence_of(self, number: int) -> int:
        """Return the number of the newest batch of a session; 0 if there is no such batch, or no such session."""
        session = self._sessions.get(number)
        return 0 if session is None else session.sequence

    def end(self, number: int) -> bool:
        """Remove a session; return False if there is none with that number."""
        session = self._sessions.pop(number, None)
        if session is None:
            return False
        self._answers_bytes -= len(session.answers)
        return True

    def use(self, number: int, now_ms: int) -> Session | None:
        """Return a session and mark it as the most recently used one; None if there is none with that number."""
        session = self._sessions.get(number)
        if session is not None:
            session.used_ms = now_ms
            self._sessions.move_to_end(number)
        return session

    def keep_answers(self, session: Session, sequence: int, answers: bytes) -> None:
        """Keep the answers to the newest batch of `session`, which must be the most recently used session."""
        self._answers_bytes += len(answers) - len(session.answers)
        session.sequence = sequence
        session.answers = answers
        while self._answers_bytes > self._answers_bytes_max and len(self._sessions) > 1:
            self.end(next(iter(self._sessions)))

    def copy(self) -> list[Session]:
        """Return a copy of all sessions, ordered by last use."""
        return [Session(*msgspec.structs.astuple(each)) for each in self._sessions.values()]

    def restore(self, sessions: Iterable[Session], ttl_ms: int, count_max: int) -> None:
        """Replace the limits, and all sessions by `sessions`, in the order in which `copy` returned them."""
        self.ttl_ms = ttl_ms
        self.count_max = count_max
        self._sessions = OrderedDict((session.number, session) for session in sessions)
        self._answers_bytes = sum(len(session.answers) for session in self._sessions.values())
