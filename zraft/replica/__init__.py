"""One node without I/O: connects the Raft core, the state machines, the clients and the leader scripts.

Time, messages, completed writes and reports of the guard go in; messages, writes and orders come out through the
interfaces in `environment`. The node process implements these with sockets, threads and files, the simulator with
virtual ones.

Read in this order:

1. `environment` and `inputs`: what a replica is built from. `assembly` builds its `parts`.
2. `replica`: one turn of a node, and the only function that carries out a `Ready` of the core. `budget`: how long a
   turn works. `quiet`: which turns may skip the parts.
3. The packages `requests`, `job`, `membership`, `upgrades` and `divergence`, each with its own guide.
4. `compaction` and `log_limit`: when to take a snapshot. `commit_record` and `commit_poll`: the commit index on disk
   and at followers. `leader_tasks`: what a leader proposes without a request. `usage`: which machines to compare.
5. `status` and `log_text`: what the node reports, and to whom. `stalls`, `leaderless` and `reminders`
   say why the cluster gets no further.
"""
