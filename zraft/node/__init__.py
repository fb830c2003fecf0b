"""The node process: runs a `Replica` with real sockets, files, processes and time.

`server` has the event loop, which is the best place to start reading. `bootstrap` creates what the loop needs from the
configuration. `transport` has all ZeroMQ sockets, and `heartbeats` lets heartbeats overtake long messages. `diskthread`
makes writes durable without blocking the loop, and `snapshotchild` writes snapshots in a forked process, as
`digestchild` makes digests and `exportchild` backups. `eventfile` records the node's events, `counters` counts what it
does, `logsinks` writes its log, and `debuglog` adds details to the log at level DEBUG. `failurelog`, `slowcalls` and
`slowqueries` deal with users' machines that raise or are slow.

With a secret, `callers` and `admission` tell who has sent a request, and `joins` lets in nodes that have a token.

One of identical replicas starts in `identical`: it takes a directory of the `volume`, and waits in the `lobby` for
a cluster.

`otherclusters` and `namewatch` notice who else is at the addresses of the cluster.

`loadcheck` is a program of its own, which tries whether a node could load the user's classes.

No decision of the Raft protocol is made here. Those are in `zraft.raft`, and `zraft.replica` carries them out; the
simulator runs both without this package.
"""
