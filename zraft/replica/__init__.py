"""One node without I/O: connects the Raft core, the state machines, the clients and the leader scripts.

Time, messages, completed writes and reports of the guard go in; messages, writes and orders come out through the
interfaces in `environment`. The node process implements these with sockets, threads and files, the simulator with
virtual ones.

Read in this order:

1. `environment`: the interfaces to the outside.
2. `replica`: one turn of a node, and the only function that carries out a `Ready` of the core; `budget`: how long
   it works; `parts`: what runs in a turn, and when; `status`: what the node reports.
3. `pending`: client requests until they are answered. `members` answers those about the membership, `backup` those for
   backups.
4. `compaction`: when to take a snapshot, and how snapshots move; `loglimit`: what follows if a machine cannot
   write one.
5. `leadertasks`: what a leader proposes without a client request; `autopilot`: members that join and leave by
   themselves. `featurelevel`, `rollout` and `handover`: upgrades of zraft, and changes of a class.
6. `scriptlease`, with `leasenotices` and `consensus`: which node may run the `leader` script; `placement`: which one
   should; `successors`: why no other can; `scriptstatus`: what the status says of all this.
7. `addressee`: which messages are meant for this node; `addresses` and `moves`: which process counts as a member.
8. `divergence`: whether this node has the state of the others; `usage` says which state machines to compare.
9. `logtext`: all of this as text for people; `confidential`: texts that not every key may see. `stalls`, `leaderless`
   and `reminders` say why the cluster gets no further.
"""
