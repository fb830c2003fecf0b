"""The write-ahead log and the snapshots of a node, and format 1, in which they are stored on disk.

A node may answer a vote request or acknowledge an entry only after the disk holds it (paper figure 2, "persistent
state"). This package stores that state: term and vote, the log, and where the log begins after a snapshot. `Storage`
writes it and `recovery` reads it back. Both use the disk through the `FileSystem` interface. So a simulator can cut the
power between any two operations and run this very code.

The modules, in reading order:

* `records` encodes and decodes the records of the log.
* `segments` has the files of the log, with their headers and slots.
* `recovery` reads the log back when a node starts, and `wal` writes it.
* `snapshots` writes, receives and reads snapshot files.
* `data_directory` starts a node from a directory, and creates and renames directories.
* `verify` reads a whole directory and does not stop at damage.
* `write_queue` is the interface of the disk thread, and `filesystem` that of the disk.
* `backup_file` opens a user's backup, and `generation_file` stores the generation after a disaster recovery.
* `version_file` notes which version has last used a directory, and `failures` has the error messages.

The design rests on three rules:

1. **A batch is atomic.** All that the node writes in one turn of its event loop is one *batch* of records: one write,
   one sync. A flag marks its first record, another its last. Recovery takes a batch as a whole or not at all.
2. **A batch begins on a sector boundary, and no sector of a batch is written twice.** So a write that a power loss
   interrupts cannot harm bytes that an earlier sync has made durable, and an intact batch proves that all batches
   before it were synced. This tells a torn end from damage. A broken batch with no intact one after it was interrupted
   by a crash, and is trimmed. A broken batch with an intact one after it was durable once, and the log is refused.
3. **A segment is written by one process, front to back.** Opening a log begins a new segment, which repeats the last
   batch found. That batch may be in memory but not on disk, for example after a failed sync. So it is written again
   before anything relies on it, and no torn byte is ever patched.

Format 1
========

All integers are little-endian and unsigned. A sector is 512 bytes. CRC is CRC-32 as in zlib.

The data directory (mode 0700) holds the log and, beside it, the node's event file::

    lock                    flock of the process that uses the directory; contains its process id in decimal
    0000000000000001.wal    segments (mode 0600), named by their serial number in 16 decimal digits or more
    0000000000000002.wal
    snapshots/              two snapshots, named by index in 16 digits or more and term: 0000000000000400-3.snap
    events/                 the event file: see `zraft.node.reporting.event_file`; the log neither reads nor needs it
    digests.json            of users' machines at the last clean stop: see `node.disk.digest_file`; not needed either
    version                 the version of zraft that has last used it: see `version_file`; not needed either
    generation.json         only after a recovery or a second founding: see `zraft.wire.generations`
    identity.json           only of identical replicas, with ``replica.lock`` and ``voted``: see `zraft.node.volume`

A serial number is never used again, not even for a recycled file: recycling renames the file to a new number. Names are
made durable (the directory is synced) before anything important is written. The very first segment has number 1, also
if a crash interrupted its first write. It is the only segment that may exist alone and unused. `Storage.open` returns
only when there is a segment before the one in use, or the name of the next one.

Segment
-------

====== ======== ===================================================================================
offset bytes    content
====== ======== ===================================================================================
0      512      header
512    512      slot 0
1024   512      slot 1
1536   2560     zero; reserved
4096   to end   batches, each from a sector boundary, padded with zeros; then zeros, or older content
                if the file was recycled
====== ======== ===================================================================================

A file is preallocated at full size, filled with zeros and synced, so that a sync in the hot path has no metadata to
write. A batch that does not fit opens the next segment. A batch that is bigger than a segment makes that one segment
bigger. The header is written together with the segment's first batch, in one write. So a segment is in use exactly if
its header and its first batch are intact. Otherwise it is *unused*: preallocated, recycled, or interrupted at its very
first write.

Header
------

====== ======== ===================================================================================
offset bytes    content
====== ======== ===================================================================================
0      8        magic, ``zraftwal``
8      4        format version: 1
12     4        CRC over these 512 bytes with this field zero
16     8        serial number; equals the file's name, or the file is recycled and not in use yet
24     8        cluster id
32     16       disk_id: created once per data directory, the same in each segment
48     8        serial number of the previous segment; 0 in the first
56     8        where the previous segment ends: its content from this offset on does not count
64     8        index that the next entry had when the segment was begun
72     1        1 if the file is recycled: what follows the last batch is then older, not torn
73     1        length of the node's name
74     64       the node's name in UTF-8, padded with zeros
138    374      zero; reserved
====== ======== ===================================================================================

Every version has its CRC at this place, over as many bytes. So a header with a wrong CRC is damaged, also if it names
another version.

The last segment in use and the chain of its predecessors are the log. A file off the chain is a leftover and is
removed. The chain may begin late, with older segments removed, only if a snapshot_mark covers all that they held.

Slots
-----

A slot describes one durable batch: where it ends, and what the node has acknowledged with it. So a log that ends too
early can be told from one that was torn. Both slots are zero until they are written. They are written alternately, each
together with the batch *after* the one that it describes, or alone if no batch follows within 50 ms. So a slot is never
ahead of what is durable. The slot with the highest sequence number in all segments counts.

The first write of a segment repeats the newest slot, since the segment that holds it may be removed. The slot that
describes this first write is also written into the segment *before*, over the older of the two there. This happens when
the first write is durable, and before the next one. So another file records that the segment is in use: if the segment
is lost, the log cannot pass for one that ends where the previous segment ends.

====== ======== ===================================================================================
offset bytes    content
====== ======== ===================================================================================
0      4        CRC over the other 508 bytes, seeded like a record's at this offset of the segment
4      4        zero; reserved
8      8        sequence number of the batch described, rising over all segments: the segment's serial
                number times 2**32, plus the offset where the batch ends divided by 512
16     8        term
24     8        term of the last acknowledged entry; 0 for none
32     8        index of the last acknowledged entry; 0 for none
40     1        1 if the node has voted in `term`, else 0
41     1        length of the name of the node voted for
42     64       that name in UTF-8, padded with zeros
106    8        term of the last entry known to be committed; 0 if unknown
114    8        index of that entry: the commit index
122    390      zero; reserved
====== ======== ===================================================================================

The commit index travels with slots that are written anyway. If none follows in time (`zraft.replica.commit_record`),
the newest slot is written again. Of two slots with the same sequence number, the one with the higher commit index
counts.

Record
------

The records of a batch follow each other without padding.

====== ======== ===================================================================================
offset bytes    content
====== ======== ===================================================================================
0      4        CRC over the other 8 header bytes and the payload, begun from the record's seed
4      4        length of the payload
8      1        kind
9      1        flags: 1 first record of its batch, 2 last record of its batch
10     2        zero; reserved
12              payload
====== ======== ===================================================================================

The seed is ``(crc32(serial number as 8 bytes) + offset of the record in the segment) mod 2**32``. So a record is valid
in one segment and at one place only, and an old record in a recycled file never is.

==== ============= ================================================================================
kind name          payload
==== ============= ================================================================================
1    entry         term u64, index u64, time_ms u64, kind u8, then the data, opaque
2    hard_state    term u64, 1 u8 and the name of the node voted for in UTF-8, or 0 u8 for no vote
3    truncate      index u64: entries from this one on are removed
4    snapshot_mark term u64, index u64, time_ms u64, then the membership, opaque: entries up to
                   (term, index) may be removed, and the log starts after it
==== ============= ================================================================================

The first batch of a segment begins with the current hard_state, followed by the current snapshot_mark if there is one.
So no older segment is needed for either. The rules for records, in their order:

- *entry*: its index follows the last entry's, and its term is not lower.
- *hard_state*: replaces the previous one. The term does not fall, and a vote does not change within its term.
- *truncate*: the index is above the snapshot_mark's and at most one after the last entry.
- *snapshot_mark*: never goes back. A log that holds the marked entry keeps what follows it; any other log is dropped as
  a whole (paper §7).

Snapshot
--------

A file holds one snapshot. It is written under another name: ``saving.part`` for the node's own, ``arriving.part`` for
one that the leader sends. Then it is synced and renamed, and the directory is synced. Only then does it count, and only
then may the log begin after it.

The node's own snapshot is written, up to its last sync, by a forked process, which has the state as of the fork
(`zraft.node.disk.snapshot_child`). Then the thread that writes the log checks head and size and renames the file, after
all batches that were submitted by then.

Files under the temporary names are removed at a start. A damaged snapshot gets ``.damaged`` appended to its name, and
the previous one replaces it: the log keeps what every kept snapshot needs. A snapshot that the disk cannot read counts
as damaged. If no other snapshot can replace it, nothing is renamed: the next start may be able to read what this one
could not.

====== ======== ===================================================================================
offset bytes    content
====== ======== ===================================================================================
0      8        magic, ``zraftsnp``
8      4        format version: 1
12     4        CRC over everything before the data, with this field zero
16     8        cluster id
24     8        term of the last entry that the snapshot includes
32     8        index of that entry
40     8        cluster time of that entry, in milliseconds
48     8        size of the data
56     32       SHA-256 of the data
88     4        length of the membership
92     420      zero; reserved
512             the membership at that entry, a msgpack map; padded with zeros to a sector boundary, where
                the data begins
====== ======== ===================================================================================

Damage
======

A broken batch with an intact one after it was durable once. So the log is refused, and the message names the place. The
same holds for a file that is missing, cut short or under another's name, which the chain shows.

A log that only ends too early looks as after a crash. Its last batch, its last segment or more may be unreadable. The
slots show the difference: the batch that the newest slot describes is missing. Such a log is opened. Term and vote are
taken from the slot, and the acknowledged entries are known to be lost (`Recovered.acknowledged`). Until a leader has
sent them again, the node votes for no candidate that lacks them, and cannot be elected itself (see `zraft.raft`).
Restarts do not change that, since the slots of later segments repeat it. Unreadable segments are kept, with
``.damaged`` appended to their names.

This works as long as the slots of the segment described can be read, since only they have the latest state. If they
cannot be read, or the whole file is missing or blank, it is unknown what the node acknowledged and voted there, and the
log is refused. A directory without a segment in use is refused too if it still has a preallocated segment, `snapshots/`
or `events/`.

Recovery cannot detect damage to what was written in the last 50 ms before a crash and was not yet described by a slot.
It looks like a write that the crash interrupted, and is trimmed. A directory with nothing left but the lock is blank;
the cluster recognizes it by its new disk_id.
"""

from zraft.storage.records import Record, SnapshotMark, Truncate, scan
from zraft.storage.recovery import Recovered
from zraft.storage.wal import Storage

__all__ = ["Record", "Recovered", "SnapshotMark", "Storage", "Truncate", "scan"]
