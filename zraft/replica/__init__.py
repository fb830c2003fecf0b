"""One node without I/O: connects the Raft core, the state machines, the clients and the job.

Time, messages, completed writes and reports of the guard go in; messages, writes and orders come out through the
interfaces in `environment`. The node process implements these with sockets, threads and files, the simulator with
virtual ones.

A *turn* is one pass of the node's event loop. A *part* is a component that works beside the Raft core in a turn. A
leader is *established* once it has applied an entry of its own term, and so knows all that was ever committed.

Read in this order:

1. `environment` and `inputs`: what a replica is built from. `assembly` builds the parts, and `parts` schedules them.
2. `replica`: one turn of a node, and the only function that carries out a `Ready` of the core. `budget`: how long a
   turn works. `quiet`: which turns may skip the parts.
3. The packages, each with its own guide: `requests` (of clients), `job` (which node runs it), `membership` (which
   process counts as a member), `upgrades` (newer code on the members) and `divergence` (replicas that differ).
4. `compaction` and `log_limit`: when to take a snapshot. `commit_record` and `commit_poll`: the commit index on disk
   and at followers. `leader_tasks`: what a leader proposes without a request. `usage`: which machines to compare.
5. `status` and `log_text`: what the node reports, and to whom. `stalls`, `leaderless` and `reminders`
   log why the cluster makes no progress.
"""
