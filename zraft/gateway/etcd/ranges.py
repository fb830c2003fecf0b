"""Reads a range of any size, page by page and within the memory budget.

Each page is encoded at once, as a `RangeResponse` with nothing but entries. These parts can simply be concatenated,
because protobuf merges consecutive messages into one.
"""

import asyncio
from collections.abc import Awaitable, Callable

from zraft.client.calls.pages import Pages
from zraft.errors import Compacted, Unavailable
from zraft.gateway.budget import NoRoom
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.fields import SLICE_ENTRIES, add_entries, size_of
from zraft.gateway.etcd.service import Call
from zraft.machines.kv.commands import Found, KeyValue, Range

PART_BYTES = 1 << 20
"""A part of the answer ends when its values reach this size."""
ATTEMPTS_MAX = 5
"""How often a read is attempted, if its revision is compacted before its last page."""
UNSORTED_ENTRY_BYTES = 250
"""The memory overhead of an entry while it waits to be sorted."""
GUESS_BYTES_MAX = 24 << 20
"""The limit for the estimated size of a range. The estimate is right only if all values have similar sizes."""
ReadPage = Callable[[Range], Awaitable[Found]]


async def read_range(call: Call, query: Range, read_page: ReadPage) -> Found:
    """Read a range of keys.

    If it has several pages, its entries go to `Call.parts` instead. Raises `NoRoom` if they do not fit.
    """
    attempts = 1
    while True:
        pages = Pages(query)
        first = pages.add(await read_page(query))
        if pages.next is None:
            return pages.found(first)
        try:
            return await _read_rest(call, pages, first, read_page)
        except Compacted:
            if query.revision or attempts >= ATTEMPTS_MAX:
                raise
        attempts += 1
        call.parts.clear()


async def _read_rest(call: Call, pages: Pages, entries: list[KeyValue], read_page: ReadPage) -> Found:
    """Read the pages after the first, which has these `entries`, and encode all into `Call.parts`.

    A range that is sorted by another field is still read in the order of its keys (`pages.is_unsorted`). All entries
    are then collected first, and encoded once `pages.found` has sorted them. Otherwise each page is encoded at once.
    """
    size = 0
    count = 0
    unsorted: list[KeyValue] = []
    while True:
        size += size_of(entries) + (UNSORTED_ENTRY_BYTES * len(entries) if pages.is_unsorted else 0)
        count += len(entries)
        try:
            call.room.need(size)
        except NoRoom:
            # Tell the caller how much memory to wait for: extrapolate from the entries so far, and add an eighth.
            guess = min(size * pages.count_max // max(1, count) * 9 // 8, GUESS_BYTES_MAX)
            raise NoRoom(guess if guess > size else 2 * size) from None
        if pages.is_unsorted:
            unsorted += entries
        else:
            await _encode(call, entries)
        if pages.next is None:
            break
        entries = pages.add(await _next_page(call, pages.next, read_page))
    found = pages.found(unsorted)
    del unsorted
    await _encode(call, found.entries)
    return found


async def _next_page(call: Call, query: Range, read_page: ReadPage) -> Found:
    """Return a later page. Each gets the usual timeout; if the caller has a deadline, it is retried until then."""
    while True:
        try:
            return await read_page(query)
        except Unavailable:
            if call.timeout_s is None:
                raise


async def _encode(call: Call, entries: list[KeyValue]) -> None:
    """Move entries to the parts of the answer."""
    entries.reverse()  # So `pop` takes them in order, and frees each one once it is encoded.
    while entries:
        some: list[KeyValue] = []
        size = 0
        while entries and len(some) < SLICE_ENTRIES and size < PART_BYTES:
            some.append(entries.pop())
            size += len(some[-1].value)
        part = pb.RangeResponse()
        await add_entries(part.kvs, some)
        call.parts.append(part.SerializeToString())
        await asyncio.sleep(0)
