"""Raft, explained through the code that implements it. No previous knowledge is needed.

Several hosts keep one list of entries, the *log*. All of them must hold the same entries in the same order. Any
host may crash and restart, and messages may be lost, duplicated, delayed or reordered. Each host applies the
entries in order to its own state. So all hosts have the same state, and the cluster works as long as more than half
of them work. Raft reaches this with one idea: elect a leader, and let it alone decide what comes next. All other rules
ensure two things: at most one leader is accepted at a time, and a new leader holds everything that earlier leaders have
committed.

"Paper" is *In Search of an Understandable Consensus Algorithm (Extended Version)*, by Ongaro and Ousterhout, 2014;
"thesis" is Ongaro's *Consensus: Bridging Theory and Practice*, of the same year.

Reading order
=============

1. `types` and `messages` define the data of the protocol, and `ready` what the core asks its caller to do.
2. `core`: look first at `Raft.propose`, `step`, `ready` and `written`. They show where everything else belongs.
3. Small modules with one idea each: `quorum` (majorities), `membership` (which nodes belong to the cluster), `log`,
   `snapshots`, `moves` (a member at a new address), `progress` (what a leader knows about one follower) and `reads`.
4. `state` holds what all roles share. `follower`, `candidate` and `leader` are the roles. A leader has two helpers:
   `reconfiguration` (changes of membership) and `transfer` (leadership transfer, with `policy`, `failback` and
   `transfer_reason`).
5. `core` again: it checks the term of every message, answers requests for votes, and changes the role of the node.
6. `invariants` states what must be true of one node, and `describe` turns entries, messages and state into text.

To learn Raft, skip `policy`, `failback`, `disk_stall` and `moves`. They are zraft's own: they choose among nodes that
Raft would all accept as leader, and let a member change its address. Skip what zraft adds to the heartbeat, too;
`messages` marks those fields.

The scenarios in ``tests/raft/scenarios`` show each rule below at work, line by line.

Nothing in this package opens a socket or a file, reads a clock, or has a random generator of its own. Messages and the
time are arguments, and the result is a `Ready`. So every run can be repeated exactly.

The life of one command
=======================

1. `Raft.propose` appends an entry to the leader's log (`Leader.append`).
2. The next `Ready` holds an `AppendEntries` for each follower (`Leader.flush`), to be sent at once, and a `Write` for
   the leader's own disk.
3. A follower whose log matches the message appends the entry (`Follower._append`). It acknowledges the entry when its
   own disk has it.
4. Each acknowledgement, and each report of the leader's own disk (`Raft.written`), may complete a majority.
   `Leader.maybe_commit` then marks the entry as *committed*, and the next `Ready` returns it in `committed`.
5. The caller applies the entry to the state machine. Only then does it answer the client, with the result.
6. Followers learn of the commit with the next message, and apply the entry too.

What a node stores
==================

On disk, because a crash must not change it (`HardState`, `Entry`): the number of the current *term*, the node that got
this node's vote in that term, the log, and snapshots of the applied state.

Raft needs nothing else on disk. It does not have to store how much of the log is *committed*, which means that it can
never be lost or replaced: a leader repeats that. zraft writes the commit index down all the same, a little later, so
that a node that restarts alone can still show its state (`zraft.replica.commit_record`). How much of the log is applied
is in memory only. After a start, the node applies the committed entries again, from the end of its newest snapshot.

An entry is identified by its index and the term of the leader that created it: ``7@3`` is entry 7, of term 3. Raft
compares nothing but this pair.

Terms
=====

Time is divided into terms, which are numbered upwards. Each term has at most one leader; some have none. Every message
carries the term of its sender. Pre-votes and their grants are the exception: they carry a term that no node has taken
yet. `core.Raft.step` compares the term of a message with the node's own before any role handles it:

- *It is newer.* The node takes that term and becomes a follower, in any role. There are two exceptions. A
  pre-vote changes nothing. And a node that hears its leader ignores a request for its vote.
- *It is older.* The node answers a vote request, or a message from a deposed leader, with its own term. It drops all
  others.

So no role handles a message of another term, except the grant of a pre-vote. Late messages of the same term still
arrive.

Elections
=========

A follower that hears nothing from a leader for its election timeout takes the next term, votes for itself, and asks the
others for their votes (`candidate`). The timeout is random, so that two followers rarely start at the same time. A node
votes once in a term, for the first candidate that asks. Any two majorities share a node, so a term has at most one
leader. The vote belongs to the *term*. It is cleared when the term rises and at no other time: not when the node
becomes a follower in the same term, and not by a restart. Therefore the vote must be on disk before any other node
learns of it.

There is one more condition (paper §5.4.1): a node votes only for a candidate whose log is *at least as up-to-date* as
its own. This means that the term of the candidate's last entry is newer, or that it is equal and the log is at least as
long. A committed entry is on a majority, and an elected leader has asked a majority, so one of its voters holds the
entry. But a voter compares only *last* entries. Does it always refuse a candidate that lacks the committed entry? Yes,
but only because of the rule by which a leader commits: see "When is an entry committed?" below. So the log of a new
leader contains every committed entry, and no leader has to fetch entries from others.

Three refinements prevent needless elections:

- *Pre-vote* (thesis §9.6): a node asks whether it *would* win before it takes a new term. So the term of a node that
  was disconnected for an hour has not risen, and the node does not depose the leader when it returns.
- *Check quorum* (thesis §6.2): a leader steps down when no majority answers it, so that clients do not wait for it in
  vain.
- *Leader stickiness* (thesis §4.2.3): a node that hears its leader ignores requests for its vote and does not take
  their term. So a single broken link cannot depose a leader that all other nodes hear.

They need each other. Without stickiness, a node that alone does not hear the leader wins a pre-vote as soon as its log
is as up-to-date as the others', and deposes the leader. Without check quorum, stickiness protects a leader that all
nodes hear but that hears none of them. Without pre-votes, the cluster must take the high term of a returning node
sooner or later, which deposes the leader. In a leadership transfer (thesis §3.10) the leader tells its successor to
start an election at once. Stickiness does not apply to the vote requests of that election.

Log matching
============

The leader appends to its own log and never changes existing entries. It sends `AppendEntries`: some entries, and the id
of the entry right before them, `prev`. A follower that does not hold `prev` refuses the message. Otherwise it compares
the entries with its log. An entry that it holds with *another term* is a leftover of a deposed leader: the follower
removes it and all entries after it. Entries that it already holds stay, even if the message ends before the log does,
because messages may arrive late and twice. By induction, if two logs hold an entry with the same id, they are equal up
to that entry (paper figure 3). A refusal names the follower's last entry that could match, so the leader goes back by
whole terms instead of single entries (`Log.last_not_after`). Until it has found the matching entry, the leader sends
one message at a time. Then it sends ahead of the acknowledgements (`progress`).

When is an entry committed?
===========================

"When a majority has it on disk" is almost right. Figure 8 of the paper shows why it is only almost right. Our version
of it is ``tests/raft/scenarios/figure_8.txt``.

There are five nodes, all with ``1@1``.

1. In term 2, n1 leads. It appends ``2@2``, replicates it to n2, and crashes.
2. In term 3, n5 leads, elected by n3 and n4, which do not have ``2@2``. It appends ``2@3`` to its own log only, and
   crashes.
3. In term 4, n1 leads again, elected by n2 and n3. It appends ``3@4`` to its own log. It also continues to replicate
   its old entry: ``2@2`` reaches n3, but ``3@4`` reaches no other node, because the message was cut before it::

    n1  1@1 2@2 3@4
    n2  1@1 2@2
    n3  1@1 2@2
    n4  1@1
    n5  1@1 2@3

Now ``2@2`` is on n1, n2 and n3, three of five nodes. Is it committed? Suppose that n1 crashes, and n5 restarts and asks
for votes in term 5. Its last entry is of term 3. Those of n2 and n3 are of term 2, and that of n4 is older still, so
all three vote for it, as the rules demand. n5 leads, and its log replaces ``2@2`` on all nodes. A majority had the
entry, and it is lost.

Counting copies proves that an entry is *stored*. It does not prove that no node with a more up-to-date log exists. So a
leader counts copies only for entries of its **own term** (`Leader.maybe_commit`). If n1 had replicated ``3@4`` to n2
and n3, n5 could not have won a majority, because term 4 is newer than term 3. ``3@4`` would have been safe, and with it
all entries before it.

Therefore a new leader immediately appends an entry without a command, the *no-op*. Without it, a leader that gets no
commands could never commit the entries of its predecessors. The no-op also contains the `Ballot` that elected the
leader, as a record of the cluster's elections.

A commit has no message of its own. Followers learn of it in one of two ways:

- With the next `AppendEntries`. A follower commits at most up to the last entry that *this* message has verified (paper
  figure 2, rule 5). Entries after that may be leftovers of an older term.
- With the next `Heartbeat`, in which the leader names no more than this follower has acknowledged. The follower uses
  this only while its log ends with an entry of this leader's term. Otherwise its disk may have lost acknowledged
  entries, and hold leftovers in their place.

When a message may be sent
==========================

"You have my vote" and "I hold your entries" are promises, and a crash must not break them. So they are sent only after
the disk has what they promise. `State.promise` adds them to the next `Write`, behind all writes in progress. The caller
sends them when that write is durable. If there is nothing to wait for, they are sent at once.

Messages that promise nothing are sent at once (`State.send`): a leader's entries, which need not be on its own disk yet
(thesis §10.2.1), heartbeats, their answers, and pre-votes. The only condition is that the sender's own term is durable.
A vote request of a candidate *is* a promise: it promises the candidate's vote for itself.

One function outside this package, `zraft.replica.replica.Replica._carry_out`, starts the work of a `Ready` in the order
of its fields. Only the `responses` of a write wait until it is durable.

A write takes milliseconds and sometimes seconds. The node does not wait for it: it handles messages during writes, and
the caller reports later which writes are durable (`Raft.written`). This has three consequences:

- A leader counts its own copy of an entry only after that report. It may commit the entry earlier, through its
  followers.
- An old write may report entries that have been truncated since. It does not make the entries durable that now stand in
  their places (`log.Writes`).
- A promise is fixed when it is made. It is sent unchanged, or not at all if the term has risen in the meantime.

Reads
=====

A leader may have been deposed without knowing it. If it answered reads from its own memory, the answers could be
outdated. Reads must be *linearizable*: each one sees all changes that were completed before the read started. So the
leader notes its commit index, starts a heartbeat round *after* the read has arrived, and waits until a majority has
answered that round. Then the node was still the leader at some moment after the read arrived, so no other leader had
committed anything newer. It answers the read when everything up to the noted index is applied (`reads`, thesis §6.4).

A new leader first waits until an entry of its own term is committed, because it may not know yet how much its
predecessor had committed. Reads that arrive during a round share the next one. No read writes to a disk.

A follower can answer reads too. It asks its leader for the index that the read must see, and the leader confirms this
index with a round, as for its own reads (`reads.ForwardedReads`). Each question has a number that was never used
before, so a late answer to another question confirms nothing.

Membership changes
==================

The voters are part of the log, like everything else. Each node uses the newest membership in its log, whether it is
committed or not (`membership`). If a change simply replaced the voters, some nodes would count majorities of the old
voters while others already counted majorities of the new ones. Two such majorities need not share a node, so there
could be two leaders in one term.

Therefore a change passes through a *joint* membership. While it is in effect, every election and every commit needs a
majority of the old voters *and* a majority of the new voters (paper §6, `membership`, `quorum`). The leader appends the
new membership alone only after the joint one is committed. A leader elected in between finds the joint membership in
its log and completes the change (`Reconfiguration.committed`).

Nodes join as *learners*: they get the log, but their votes do not count. A change that keeps the voters needs no joint
membership. The leader promotes a learner to voter once it follows the log closely enough that no commit has to wait for
it (thesis §4.2.1). A learner that was added as `manual` waits for a request instead.

A change is refused in these cases: another one is not finished; the leader has not committed anything in its term yet;
fewer than a majority of the future voters answer now; or all of them have priority 0.

A leader that removes itself counts itself among the old voters, but not among the new ones. It steps down when the new
membership is committed. A removed node that has not learned of its removal may still stand for election, because the
others may need its log (thesis §4.2.2). Nodes that know of their removal, and nodes that never became voters, do not
stand.

Leadership transfer and priority
================================

A leader transfers leadership on request (thesis §3.10), and in three cases by itself (`transfer`):

- To a node of a higher *rank*. The caller ranks the nodes, and keeps its reasons to itself (`policy`).
- To a node of higher *priority* that has been fit and connected for a while (`failback`).
- To a node that is as good when its own disk stalls, and the disks of a majority do not (`disk_stall`). Its heartbeats
  would continue forever, while nothing that needs its disk would finish.

A node of priority 0 votes, but leaves leadership to others: it waits much longer before it stands for election. So it
leads only if no other node can be elected, for example when it alone holds entries that may be committed. It then leads
until another node has caught up.

Snapshots
=========

A log that is never shortened grows without limit, and each start replays all of it. The state that results from the
applied entries is shorter. So each node independently writes its state to a *snapshot* from time to time, and removes
the entries that the snapshot covers (paper §7, `snapshots`, `Log.compact`). The snapshot names its last entry, so that
the next entries can be matched with it. It also contains the membership in effect at that entry, which may be a joint
one. Two snapshots are kept, and the log from the end of the older one.

If a follower needs entries that the leader's log no longer has, the leader sends its newest snapshot, in pieces. Each
piece is sent when the previous one has arrived (`InstallSnapshot`, `Progress`). The follower then restarts its log
after the snapshot (`State.install`). It does not do so if it already holds the last entry of the snapshot. In that case
it holds everything that the snapshot covers, and perhaps later entries that it has acknowledged.

Everything that a snapshot covers is committed. So a message whose entries begin before the start of the log is no
conflict (`follower.Follower._append`). The term of a compacted entry is unknown, and is never confused with the term of
a missing entry (`Log.term_at`).

Disks that lose data
====================

All proofs above assume that a node remembers its promises. A node whose data directory is lost comes back under the
same name without any memory. It might vote twice, and it has acknowledged entries that it no longer holds. So each data
directory has an id, the `disk_id`. Vote requests and all answers to a leader or candidate carry it, and the membership
registers the one that the leader first saw for each node. A node with another `disk_id` than the registered one does
not count: its votes, its acknowledgements and its answers to heartbeat rounds are ignored (`Raft.comes_from_lost_data`,
`Reconfiguration.counts`).

The node itself cannot know that its data was lost:

- While its log is empty it may stand for election, since it may be in a new cluster. Nodes that know it under another
  `disk_id` ignore it. Once the caller has learned that the cluster is not new, the node neither stands nor votes for an
  empty log (`Policy.is_founded`).
- Once it has a log that does not register its own `disk_id`, it does not stand for election.
- In both cases it votes only for a candidate whose log is empty, or whose log registers the voter's present `disk_id`
  (`State.may_stand`, `State.may_vote_for`).

It becomes a member again by a change that *renews* it: it then starts as a learner.

A disk may also lose the end of a log in a way that the node can detect. Apart from the log, the node stores the id of
the last entry that it acknowledged, and this record survives another crash (`Recovered.acknowledged`). Such a node
keeps its promises without the entries. It judges candidates by the log that it had, and does not stand for election.
With each answer to a heartbeat it tells its leader from which index on it needs the entries again
(`State.lacks_entries`, `Reconfiguration.entries_lost`).

A disk that is rolled back as a whole cannot detect that. But the leader knows what the node has acknowledged, and
names the last such entry in each heartbeat. A node that lacks it records it in the same place (`Raft.rolled_back`).
Until that heartbeat the node is a voter that has forgotten its promises: if the leader fails first, an acknowledged
entry can be lost.

A copy of a disk has the same `disk_id`. Copies are told apart by their addresses (`moves`).

A new cluster has registered no node, and empty logs cannot contradict each other. So it may elect its first leader.
This leader registers its voters in its very first entry, before the no-op, and all other nodes when they first answer.
Entries are sent only to registered data directories, so every node that holds entries is registered.

Cluster time
============

Entries carry *cluster time*, in milliseconds (`Leader.time_ms`). Data expires by it, so it expires at the same point of
the log on every node and in every replay. A new leader continues from its last entry or heartbeat. It counts only
periods in which a quorum answered, so a deposed leader cannot advance the time.

What is not implemented
=======================

- *A bootstrap that survives every failure.* If a node loses its data before the other nodes of a majority know of its
  registration, the blank nodes cannot distinguish this from a new cluster. And if the first leader fails permanently in
  the moments before all nodes have answered it, the registered nodes may be too few to elect another leader. The
  remaining nodes are blank and do not vote for them.
- *Lease reads* (thesis §6.4.1). They save a heartbeat round but depend on clocks.
- *Protection against malicious nodes.* A message is checked for content that no correct node sends (`messages.flaw`). A
  valid message with false content is believed.
- *Witnesses, quorums of other sizes, several Raft groups on one node.* There is one group, every voter has the whole
  log, and decisions need majorities.

Comparison with ZAB and KRaft
=============================

ZooKeeper's ZAB and KRaft, in which Kafka keeps its metadata, have the same parts under other names:

=============  ==============================  ================================  ======================================
what           Raft, as implemented here       ZAB                               KRaft
=============  ==============================  ================================  ======================================
epoch          the *term*                      the *epoch*                       the *leader epoch*
zxid           ``index@term`` names an entry   the *zxid*: epoch in the high     *offset* and epoch of a record
                                               half, a counter in the low half
elected        the first candidate whose log   the node with the newest history  as in Raft
               is up-to-date for a majority    in a quorum; the higher server
                                               number decides between equals
a new leader   appends its no-op               takes the newest epoch, brings a  appends a record that names the leader
first          (figure 8)                      quorum in line, and only then
                                               proposes
entries        are sent by the leader          are sent by the leader, over      are fetched by followers; each fetch
                                               connections that keep order       shows how much the follower has
committed      what a majority has on disk     what a quorum has on disk; a      what a majority has fetched: the
                                               separate message announces it     *high watermark*
leftovers      are found by ``prev``, and      are removed while a follower is   are found by the epoch of the fetched
               truncated                       brought in line                   records, and truncated
observer       the *learner*, until its        the *observer*: never votes, and  the *observer*: every broker that is
               promotion                       serves reads                      not a voter
controller     what the leader starts as its   none; it is built on top, with    the leader of the metadata quorum is
               job, under its term             ephemeral nodes                   the active *controller*
ISR            none: any majority              none                              for the data of partitions, not for
                                                                                 metadata: *all* replicas that are in
                                                                                 sync; the controller names them
membership     joint, any change at once       through old and new quorum        one voter at a time
reads          by a heartbeat round, at the    local, and may be outdated;       each broker from its own copy
               leader or for a follower        ``sync`` first if they must not
                                               be
=============  ==============================  ================================  ======================================
"""
