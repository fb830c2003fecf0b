"""All nodes of one host: the processes of a cluster, and everything that `zraft cluster` does to them.

Reading order:

`rundirectory`, `launch`
    From the options of ``zraft cluster up`` to a configuration, a lock and an environment. The supervisor then runs in
    the foreground or detached.
`supervisor`
    The event loop that runs one process per node, and the order in which they stop.
`nodestate`, `process`, `output`
    One node: when it is restarted, when it counts as hung, when it has failed. Its process and its pipes. Its lines on
    the terminal, and its log file.
`status`
    Polls the nodes for their status, and derives from it who leads and whether the cluster is ready.
`control`, `commands`
    Commands such as ``zraft cluster kill``: a JSON frame to the supervisor, a generator that acts and waits for the
    effect, and a JSON frame back.
`scriptflags`, `scriptnotes`, `gateways`
    The flags for scripts, and what a start says about the scripts. The gateways of ``--http``.
`ownmachines`, `embedded`
    The user's classes at a start, and ``--machine``. `zraft.run_node`: one node as the child of any program.
`resize`, `rolling`, `faults`
    ``zraft cluster add`` and ``remove``; ``restart`` of all nodes; ``partition``, ``isolate`` and ``heal``.
`host`, `firstnode`, `joining`
    ``zraft init`` and ``zraft join``: a run directory with one node of a cluster on several hosts.
`backup`, `recovery`
    A backup for etcd's clients. A new cluster from a backup, or from one surviving data directory after the loss
    of a quorum.

No process is left behind when a cluster ends:

- Each node gets the process id of the supervisor and ends with it. So SIGKILL of the supervisor also ends the nodes.
  Each guard exits when the pipe from its node closes.
- On Linux the supervisor is a child subreaper: it adopts what a dead node leaves behind, above all the guard. It exits
  only when the kernel reports that it has no children left.
- One function collects all children, and marks each one before any signal is sent. So a signal never reaches an
  unrelated process that got the same id.
"""
