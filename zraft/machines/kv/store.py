"""The state machine ``kv``: a key-value store of bytes with revisions.

The store counts its own revisions: one for each command that changed something. From feature level 1 on it also has
history, transactions and leases, and its first change has revision 2, as in etcd.

**Memory.** Each entry is kept as encoded bytes, which answer a `Get` and go into a snapshot unchanged. This way a
million small entries take 190 MiB instead of 330. While a child process writes a snapshot, the node also touches half
as many memory pages, each of which the kernel must then copy. The entries are immutable, so a snapshot is a list of
references.

**Limits.** The limits for keys and values are part of the replicated state. A node may replay the log under a different
configuration than before, and must reach the same result. So the configured limits take effect through a command that
the leader proposes. So does the quota (`zraft.machines.quota`).

**Terms.** A method that returns `Work` is a generator, and each bare ``yield`` in it lets the node pause. A *deadline*
is the cluster time at which the TTL of a key ends. The *live view* hides the keys whose deadline has passed, until the
leader has removed them. A *sweep* frees old history. A `Key` is a client's access key, not a key of the store.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from random import Random

import msgspec

from zraft.errors import InvalidRequest, LeaseExists, TooLarge
from zraft.machines.feature_level import DEADLINES, EXACT_DEADLINES, QUOTA, USERS
from zraft.machines.keys.commands import Key
from zraft.machines.kv import commands, confinement, ranges, transactions
from zraft.machines.kv.commands import (
    Command,
    CompareAndSet,
    Delete,
    Deleted,
    Expire,
    Expiring,
    Get,
    Grant,
    Increment,
    KeyValue,
    List,
    ListLeases,
    Put,
    Range,
    SetHistoryLimit,
    SetLimits,
    SetQuota,
    Sweep,
    TimeLeft,
    Transaction,
    User,
)
from zraft.machines.kv.history import HistoryPart
from zraft.machines.kv.keyspace import KEY_BYTES, LEASE_BYTES, KeySpace, size_of_entry
from zraft.machines.kv.sorted_keys import SortedKeys, in_order
from zraft.machines.kv.views import LiveView
from zraft.machines.machine import Applied, Lease, ScheduledCommand
from zraft.machines.quota import Quota
from zraft.machines.work import Work, finish, sliced
from zraft.raft.types import Ballot, Membership

__all__ = ["KeyValueStore", "SortedKeys", "count_keys"]

_CHUNK_BYTES = 128 << 10
_DEFAULT_LIMITS = SetLimits(commands.KEY_BYTES_MAX, commands.VALUE_BYTES_MAX)
_MAP = range(0x80, 0x90)
"""The first bytes of a small map in msgpack. They tell a `_Rest` chunk from a chunk of entries, which is an array."""


class _Head(msgspec.Struct, frozen=True, array_like=True):
    """Old data: the first chunk of a snapshot below feature level 1, with all of the state except the entries."""

    revision: int = 0
    limits: SetLimits = _DEFAULT_LIMITS
    compacted: int = 0


class _LongHead(msgspec.Struct, frozen=True, array_like=True):
    """The same from feature level 1 on. After the entries, there are chunks with leases and history."""

    revision: int = 0
    limits: SetLimits = _DEFAULT_LIMITS
    compacted: int = 0
    level: int = 0
    term: int = 0
    first: int = 0
    """See `History.first`."""
    history_bytes_max: int = 0


class _QuotaHead(_LongHead, frozen=True):
    """The same from feature level 3 on."""

    store_bytes_max: int = 0
    inherited_bytes: int = 0
    """See `Quota`."""


class _LeasePart(msgspec.Struct, frozen=True, omit_defaults=True):
    """Some leases, for a snapshot: number and time to live."""

    leases: list[tuple[int, int]]
    owners: dict[int, str] = {}
    """The `Lease.owner` of each lease that has one; from feature level 4 on."""
    users: dict[int, str] = {}
    """The `Lease.user` of each lease that has one; from feature level 6 on."""


class _Rest(HistoryPart, frozen=True, omit_defaults=True):
    """A chunk after the entries: a `_LeasePart` or a `HistoryPart`."""

    leases: list[tuple[int, int]] = msgspec.field(default_factory=list)
    owners: dict[int, str] = msgspec.field(default_factory=dict)
    users: dict[int, str] = msgspec.field(default_factory=dict)


class _Page(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `commands.Page` whose entries are already encoded."""

    entries: list[msgspec.Raw]
    revision: int
    more: bool


_encode = commands.encode
_decode_command = commands.decode_command
_decode_head = msgspec.msgpack.Decoder(_QuotaHead).decode
_decode_put = msgspec.msgpack.Decoder(Put).decode
_decode_entries = msgspec.msgpack.Decoder(list[KeyValue]).decode
_decode_rest = msgspec.msgpack.Decoder(_Rest).decode
_NOTHING = _encode(None)
_TTL_COMMANDS = {Expiring, Increment, TimeLeft, Expire}
_LEASES_PER_PART = 5_000
_DECIMAL = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_TIME_LOGGED_MS = 10_000
"""While keys have a TTL, the leader proposes an `Expire` at least this often, to record the cluster time.

After all nodes were down, the cluster time continues from the last entry.
"""


class KeyValueStore:
    """The key-value store; also `Proactive`, `Numbering`, `Observer` and `Evolving`.

    The arguments are the configured limits, which the node only proposes while it leads. The limits in effect come
    from the log.
    """

    def __init__(
        self,
        *,
        key_bytes_max: int = commands.KEY_BYTES_MAX,
        value_bytes_max: int = commands.VALUE_BYTES_MAX,
        history_bytes_max: int = commands.HISTORY_BYTES_MAX,
        store_bytes_max: int = commands.STORE_BYTES_MAX,
    ) -> None:
        self._configured = SetLimits(key_bytes_max, value_bytes_max)
        self._history_configured = SetHistoryLimit(history_bytes_max)
        self._quota_configured = SetQuota(store_bytes_max)
        self.limits = _DEFAULT_LIMITS
        """The limits in effect, from the newest `SetLimits` command."""
        self._compacted = 0
        """Old data: below feature level 1, the changes up to this revision are unknown; set by `leap`."""
        self._term = 0
        """Term of the last command or election."""
        self.space = KeySpace()
        """The entries."""
        self.quota = Quota()
        self.quota.include(lambda: self.space.used_bytes)
        self._has_quota = False
        """Whether feature level 3 has begun."""
        self._expired_ms = 0
        """The time of the last `Expire`. Not part of the state."""
        self.effort = 0
        """A counter of the work done by commands: one for each key looked at.

        It rises equally on all nodes, but is not part of the state.
        """

    @property
    def revision(self) -> int:
        """Increases by one with each command that changed something, and by more in a `leap`."""
        return self.space.revision

    @property
    def compacted(self) -> int:
        """The first revision that can be read; the changes before it are unknown."""
        return self._compacted if self.space.history is None else self.space.history.compacted

    def errand(self, random: Random) -> ScheduledCommand | None:
        """Return a command that sets the configured limits, if others are in effect, or that frees memory or keys."""
        if self._has_quota and self.quota.bytes_max != self._quota_configured.bytes_max:
            return ScheduledCommand(0, _encode(self._quota_configured))
        if self.limits != self._configured:
            return ScheduledCommand(0, _encode(self._configured))
        history = self.space.history
        if history is not None and history.bytes_max != self._history_configured.bytes_max:
            return ScheduledCommand(0, _encode(self._history_configured))
        must_sweep = history is not None and history.must_sweep
        if (deadline_ms := self.space.deadlines.next_ms) is not None:
            due_ms = 0 if must_sweep else min(deadline_ms, self._expired_ms + _TIME_LOGGED_MS)
            return ScheduledCommand(due_ms, _encode(Expire()))  # It sweeps the history too.
        return ScheduledCommand(0, _encode(Sweep())) if must_sweep else None

    def raise_level(self, level: int, at: Applied) -> None:
        """Begin to keep history, and from level 3 on to have a quota."""
        self._term = at.term
        if self.space.history is None:
            self.space.keep_history()
        if level >= QUOTA and not self._has_quota:
            self._has_quota = True
            # Old data: a store from before level 3 may already exceed the quota.
            self.quota.inherited_bytes = self.quota.used_bytes

    # -- commands ------------------------------------------------------------------------------------------------------

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out a `commands.Command` without a pause."""
        return finish(self.applying(command, at))

    def applying(self, command: bytes, at: Applied) -> Work[bytes]:
        """Carry out a `commands.Command`. Until that is done, the store must not be used otherwise.

        The steps: decode the command, unwrap its user and its TTL, check the sender's rights, remove the expired keys
        that it would see, and dispatch it. A command whose feature level has not begun is refused as unknown.
        """
        try:
            # Old data: below level 6, a command has no user.
            user, command = commands.without_user(command) if at.feature_level >= USERS else (None, command)
            decoded = _decode_command(command)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise InvalidRequest(commands.UNKNOWN_COMMAND) from error
        # Old data: below level 6, these commands are unknown.
        if type(decoded) in _TTL_COMMANDS and at.feature_level < DEADLINES:
            raise InvalidRequest(commands.UNKNOWN_COMMAND)
        deadline_ms = 0
        if type(decoded) is Expiring:
            deadline_ms = _deadline(decoded.ttl_ms, at)
            decoded = decoded.write
        if at.key is not None or user is not None:
            # Old data: below level 6, a confined sender has no keys for `once`.
            has_once = at.feature_level >= DEADLINES
            yield from confinement.check(decoded, at.key, user, self.space.leases, has_once=has_once)
        if type(decoded) is Put:
            return self._put(decoded.key, decoded.value, 0, deadline_ms)
        # Old data: below level 7, a command still finds expired keys.
        if at.feature_level >= EXACT_DEADLINES and (live := self._live_view(at.time_ms)) is not None:
            yield from self._remove_expired(decoded, live)
        if type(decoded) is Delete:
            return self._delete(decoded.key)
        if type(decoded) is CompareAndSet:
            return self._compare_and_set(decoded, deadline_ms)
        if type(decoded) is Increment:
            return self._increment(decoded, at)
        # Old data: level 0 knows none of the following but `SetLimits`, and the quota begins at level 3.
        is_known = self._has_quota if type(decoded) is SetQuota else self.space.history is not None
        if not is_known and type(decoded) is not SetLimits:
            raise InvalidRequest(commands.UNKNOWN_COMMAND)
        if isinstance(decoded, SetLimits | SetHistoryLimit | SetQuota | Sweep):
            return self._apply_own(decoded, at)
        return (yield from self._apply_newer(decoded, at, user, deadline_ms))

    def apply_puts(self, batch: list[bytes], prefix: bytes = b"") -> Iterable[bytes] | None:
        """Apply a batch in one pass if it has only puts that certainly succeed; else do nothing, and return None."""
        try:
            puts = list(map(_decode_put, batch))
        except msgspec.MsgspecError, ValueError, RecursionError:
            return None
        if prefix and not all(put.key.startswith(prefix) for put in puts):
            return None
        key_sizes = [len(put.key) for put in puts]
        value_sizes = [len(put.value) for put in puts]
        if (
            not min(key_sizes)
            or max(key_sizes) > self.limits.key_bytes_max
            or max(value_sizes) > self.limits.value_bytes_max
        ):
            return None
        # While the quota is waived, each put has to ask it: the waiver may end between two of them.
        if self.quota.inherited_bytes or not self.quota.has_room(
            2 * sum(key_sizes) + sum(value_sizes) + KEY_BYTES * len(puts)  # The growth if all keys are new.
        ):
            return None
        first = self.space.revision + 1
        self.space.put_each(puts)
        return map(_encode, range(first, self.space.revision + 1))

    def _apply_own(self, command: SetLimits | SetHistoryLimit | SetQuota | Sweep, at: Applied) -> bytes:
        """Carry out a command that only the leader may propose."""
        if at.session:
            raise InvalidRequest("limits are the leader's to propose; set them in its configuration (limits)")
        history = self.space.history
        if isinstance(command, SetLimits):
            self.limits = command
        elif isinstance(command, SetQuota):
            self.quota.limit_to(command.bytes_max)
        else:
            assert history is not None, "called below feature level 1"
            if isinstance(command, SetHistoryLimit):
                history.bytes_max = command.bytes_max
            history.sweep()
        return _NOTHING

    def _apply_newer(self, command: Command, at: Applied, user: User | None, deadline_ms: int) -> Work[bytes]:
        """Carry out a command that needs feature level 1, or a later one."""
        if isinstance(command, Expire):
            return (yield from self._expire(at))
        if isinstance(command, TimeLeft):
            entry = self._entry(command.key)
            return _encode(max(0, entry.deadline_ms - at.time_ms) if entry and entry.deadline_ms else None)
        if isinstance(command, Transaction):
            run = transactions.Run(self.space, self.limits, self.quota, at, deadline_ms)
            try:
                return (yield from run.carry_out(command))
            finally:
                self.effort += run.effort
        seconds = 0
        if isinstance(command, Grant):
            seconds = self._grant(command, "" if at.key is None else at.key.public, "" if user is None else user.name)
        elif isinstance(command, commands.Revoke):
            yield from self._revoke(command.lease)
        else:
            assert isinstance(command, commands.Compact), "a command that the decoder knows and the store does not"
            self._compact(command.revision)
        return _encode(commands.Done(self.space.revision, at.term, seconds))

    def _put(self, key: bytes, value: bytes, lease: int, deadline_ms: int) -> bytes:
        space = self.space
        commands.check_entry(key, value, self.limits.key_bytes_max, self.limits.value_bytes_max)
        self.quota.check(size_of_entry(key, len(value), lease, deadline_ms) - space.size_of_key(key))
        space.put(key, value, lease, deadline_ms)
        space.finish()
        return _encode(space.revision)

    def _delete(self, key: bytes) -> bytes:
        existed = self.space.remove(key) is not None
        if existed:
            self.space.finish()
        return _encode(Deleted(existed, self.space.revision))

    def _compare_and_set(self, command: CompareAndSet, deadline_ms: int) -> bytes:
        key = command.key
        value = command.value
        if value is None and command.expected is None:
            raise InvalidRequest(commands.EMPTY_CONDITION)
        if value is not None:
            commands.check_entry(key, value, self.limits.key_bytes_max, self.limits.value_bytes_max)
        if not _is_as_expected(self.space.entries.get(key), command.expected):
            return _encode(None)
        if value is not None:
            return self._put(key, value, 0, deadline_ms)
        self._delete(key)
        return _encode(self.space.revision)

    def _entry(self, key: bytes) -> KeyValue | None:
        entry: KeyValue | None = commands.decode_entry(self.space.entries.get(key, _NOTHING))
        return entry

    def _increment(self, command: Increment, at: Applied) -> bytes:
        key = command.key
        entry = self._entry(command.key)
        if entry is not None and 0 < entry.deadline_ms <= at.time_ms:  # Its `Expire` is still on the way.
            self._delete(key)
            entry = None
        if entry is None:
            entry = KeyValue(key, b"0", 0, 0, 0, 0, _deadline(command.ttl_ms, at))
        if not _DECIMAL.fullmatch(entry.value) or int(entry.value) not in commands.COUNTS:
            raise InvalidRequest("the value of this key is not a whole decimal number of 64 bits, such as 42 or -7")
        if (total := int(entry.value) + command.by) not in commands.COUNTS:
            raise TooLarge("the sum does not fit into 64 bits with a sign")
        self._put(key, b"%d" % total, entry.lease, entry.deadline_ms)
        return _encode(total)

    def _live_view(self, time_ms: int) -> LiveView | None:
        """Return the view that hides expired keys; None if the store has none."""
        next_ms = self.space.deadlines.next_ms
        return None if next_ms is None or next_ms > time_ms else LiveView(self.space, time_ms)

    def _remove_expired(self, command: Command, live: LiveView) -> Work[None]:
        """Remove the expired keys that a command would see, so that it agrees with reads."""
        if isinstance(command, Transaction):
            spans = yield from transactions.spans_of(command)
        elif isinstance(command, Delete | CompareAndSet):
            spans = [(command.key, command.key + b"\0")]  # The range with only this key.
        else:
            spans = []
        expired: list[bytes] = []
        for span in spans:
            for part in live.slices(*span):
                self.effort += len(part)
                expired += [key for key, entry in part if entry is None]
                yield
        yield from self._remove_together(expired)

    def _remove_together(self, keys: list[bytes]) -> Work[None]:
        """Remove keys in one revision."""
        for part in sliced(keys):
            for key in part:
                self.space.remove(key)
            yield
        if keys:
            self.space.finish()

    def _expire(self, at: Applied) -> Work[bytes]:
        if at.session:
            raise InvalidRequest("only the leader removes keys whose TTL has ended")
        space = self.space
        self._expired_ms = at.time_ms
        assert space.history is not None, "called below feature level 1"
        due = space.deadlines.due(at.time_ms)
        self.effort += len(due)
        yield from self._remove_together(due)
        space.history.sweep()
        return _NOTHING

    def _grant(self, command: Grant, owner: str, user: str) -> int:
        if command.lease in self.space.leases:
            raise LeaseExists(f"there is a lease {command.lease:x} already; choose another number")
        if command.seconds > commands.LEASE_S_MAX:
            raise TooLarge(f"a lease lasts up to {commands.LEASE_S_MAX:,} s, not {command.seconds:,}")
        self.quota.check(LEASE_BYTES)
        seconds = max(command.seconds, commands.LEASE_S_MIN)
        self.space.grant(command.lease, seconds, owner, user)
        return seconds

    def _revoke(self, number: int) -> Work[None]:
        space = self.space
        lease = space.leases.get(number)
        if lease is None:
            raise transactions.no_lease(number)
        self.effort += len(lease.keys)
        for part in sliced((yield from in_order(lease.keys))):
            for key in part:
                space.remove(key)
            yield
        space.end_lease(number)
        if space.present_revision > space.revision:
            space.finish()

    def _compact(self, revision: int) -> None:
        history = self.space.history
        assert history is not None, "called below feature level 1"
        # Old data: below level 3, the first revision of a new store cannot be compacted.
        is_new = self._has_quota and history.compacted == 1  # As in etcd, its first revision can be compacted.
        oldest = history.compacted if is_new else history.compacted + 1
        ranges.check_revision(self.space, revision, oldest)
        history.compact(revision)

    # -- queries -------------------------------------------------------------------------------------------------------

    def query(self, query: bytes) -> bytes:
        """Answer a `commands.Query` without a pause."""
        return finish(self.answering(query))

    def answering(self, query: bytes, key: Key | None = None, time_ms: int = 0) -> Work[bytes]:
        """Answer a `commands.Query`. Until that is done, the store must not be changed.

        `key` is that of the client; None for the secret. Entries that have expired by the cluster time `time_ms` are
        hidden.
        """
        try:
            user, query = commands.without_user(query)
            decoded = commands.decode_query(query)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise InvalidRequest(commands.UNKNOWN_QUERY) from error
        if key is not None or user is not None:
            yield from confinement.check(decoded, key, user, self.space.leases)
        live = self._live_view(time_ms)
        if type(decoded) is Get:
            return (self.space.entries.get(decoded.key) if live is None else live.entry(decoded.key)) or _NOTHING
        if type(decoded) is List:
            return _encoded_page((yield from self._page(decoded, live)), live)
        if self.space.history is None:  # Old data: level 0 knows no other query.
            raise InvalidRequest(commands.UNKNOWN_QUERY)
        if type(decoded) is Range:
            yield from ranges.check(self.space, decoded, commands.EXAMINED_MAX)
            live = None if decoded.revision else live
            return _encoded_page((yield from ranges.read(self.space, decoded, self._term, live)), live)
        assert type(decoded) is ListLeases, "a query that the decoder knows and the store does not"
        return _encode((yield from self._leases(decoded.lease, confinement.bounds_of(key, user))))

    def _page(self, query: List, live: LiveView | None) -> Work[_Page]:
        prefix = query.prefix
        after = query.after
        limit = query.limit
        entries: list[msgspec.Raw] = []
        size = 0
        for part in sliced(self.space.keys.since(max(prefix, after + b"\0") if after else prefix)):
            for key in part:
                is_full = size >= commands.PAGE_BYTES_MAX or (limit and len(entries) == limit)
                if is_full or not key.startswith(prefix):
                    return _Page(entries, self.space.revision, key.startswith(prefix))
                entry = self.space.entries[key] if live is None else live.entry(key)
                if entry:
                    entries.append(msgspec.Raw(entry))
                    size += len(entry)
            yield
        return _Page(entries, self.space.revision, False)

    def _leases(self, number: int, all_bounds: list[confinement.Bounds]) -> Work[commands.Leases]:
        """Answer `ListLeases` for one lease, or for all if `number` is 0, with only what the sender may see."""
        leases = self.space.leases
        if number:
            leases = {number: leases[number]} if number in leases else {}
        for bounds in all_bounds:
            leases = yield from confinement.visible_leases(bounds, leases)
        if not number or not leases:
            return commands.Leases([*leases], 0, [], self.revision, self._term)
        keys: list[bytes] = []
        for part in sliced((yield from in_order(leases[number].keys))):
            keys += [each for each in part if all(each.startswith(bounds.prefixes) for bounds in all_bounds)]
            yield
        return commands.Leases([number], leases[number].seconds, keys, self.revision, self._term)

    # -- the rest of the replicated state ------------------------------------------------------------------------------

    def leader_elected(self, ballot: Ballot, at: Applied) -> None:
        """Note the term, for the answers of queries."""
        self._term = at.term

    def membership_changed(self, membership: Membership, at: Applied) -> None:
        """Note the term, for the answers of queries."""
        self._term = at.term

    def leap(self, by: int) -> None:
        """Skip `by` revisions; entries keep theirs, so conditions on revisions that clients have read still work."""
        self.space.revision += by
        self._compacted = self.space.revision
        if self.space.history is not None:
            bytes_max = self.space.history.bytes_max
            self.space.keep_history()
            self.space.history.bytes_max = bytes_max

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call: a chunk with revision and limits, then entries, leases and history.

        Entries are in the order of the dict, since looking up each key in order would block the node's event loop
        during a backup. The dict order follows from the commands applied, and `restore` keeps it. So equal histories
        give equal chunks.
        """
        space = self.space
        history = self.space.history
        entries = list(space.entries.values())
        if history is None:
            # Old data: a node may take a snapshot before its level has risen, here and with `_LongHead`.
            return _chunks(_Head(space.revision, self.limits, self._compacted), entries, ())
        level = QUOTA if self._has_quota else 1
        fields = (space.revision, self.limits, history.compacted, level, self._term, history.first, history.bytes_max)
        quota = self.quota.bytes_max, self.quota.inherited_bytes
        head = _QuotaHead(*fields, *quota) if self._has_quota else _LongHead(*fields)
        leases = iter([(number, lease.seconds, lease.owner, lease.user) for number, lease in space.leases.items()])
        parts = iter(lambda: list(islice(leases, _LEASES_PER_PART)), [])  # Lists of leases, until one is empty.
        return _chunks(head, entries, chain(map(_lease_part, parts), history.parts()))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot."""
        remaining = iter(chunks)
        first = next(remaining, None)
        head = _QuotaHead() if first is None else _decode_head(first)
        rest: list[_Rest] = []

        def entries() -> Iterator[KeyValue]:
            """Yield the entries. The first chunk after them is put into `rest`."""
            for chunk in remaining:
                if chunk[0] in _MAP:
                    rest.append(_decode_rest(chunk))
                    return
                yield from _decode_entries(chunk)

        self.limits = head.limits
        self._compacted = head.compacted
        self._term = head.term
        # Old data: a snapshot below level 3 has no quota, and one of level 0 no history.
        self._has_quota = head.level >= QUOTA
        self.quota.bytes_max = head.store_bytes_max
        self.quota.inherited_bytes = head.inherited_bytes
        self.space.restore(head.revision, entries())
        if head.level:
            self._restore_newer(head, chain(rest, map(_decode_rest, remaining)))

    def _restore_newer(self, head: _LongHead, parts: Iterable[_Rest]) -> None:
        """Restore the leases and the history, which a snapshot has from feature level 1 on."""
        space = self.space
        space.keep_history()
        assert space.history is not None, "just created"
        space.history.compacted = head.compacted
        space.history.bytes_max = head.history_bytes_max
        space.history.restore(head.first, self._without_leases(parts), {key: key for key in space.entries})
        space.attach()

    def _without_leases(self, parts: Iterable[_Rest]) -> Iterator[HistoryPart]:
        """Add the leases that come first, and yield the history after them."""
        for part in parts:
            for number, seconds in part.leases:
                self.space.leases[number] = Lease(
                    seconds, set(), part.owners.get(number, ""), part.users.get(number, "")
                )
            yield part


def _encoded_page(page: _Page | ranges.RangePage, live: LiveView | None) -> bytes:
    """Encode a page, with `expired_ms` if keys were hidden. Older clients ignore that field."""
    return _encode(page if live is None else (*msgspec.structs.astuple(page), live.time_ms))


def _deadline(ttl_ms: int, at: Applied) -> int:
    """Return the cluster time at which a TTL ends; 0 for no TTL."""
    return at.time_ms + ttl_ms if ttl_ms else 0


def _lease_part(leases: list[tuple[int, int, str, str]]) -> _LeasePart:
    owners = {number: owner for number, _, owner, _ in leases if owner}
    users = {number: user for number, _, _, user in leases if user}
    return _LeasePart([(number, seconds) for number, seconds, _, _ in leases], owners, users)


def _is_as_expected(kept: bytes | None, expected: bytes | int | None) -> bool:
    """Return whether an encoded entry, or None for a missing one, matches `CompareAndSet.expected`."""
    entry: KeyValue | None = None if kept is None else commands.decode_entry(kept)
    if entry is None or expected is None:
        return entry is None and expected is None
    return entry.mod_revision == expected if isinstance(expected, int) else entry.value == expected


def count_keys(number: int, chunk: bytes) -> int:
    """Return how many current keys are in one chunk of a snapshot; the chunk with number 0 has none."""
    return len(_decode_entries(chunk)) if number and chunk[0] not in _MAP else 0


def _chunks(head: _Head | _LongHead, entries: list[bytes], rest: Iterable[_LeasePart | HistoryPart]) -> Iterator[bytes]:
    yield _encode(head)
    chunk: list[msgspec.Raw] = []
    size = 0
    for entry in entries:
        if chunk and size + len(entry) > _CHUNK_BYTES:
            yield _encode(chunk)
            chunk = []
            size = 0
        chunk.append(msgspec.Raw(entry))
        size += len(entry)
    if chunk:
        yield _encode(chunk)
    yield from map(_encode, rest)
