"""A node: an actor that runs a `Replica` with real sockets, files, processes and time.

`actor` is the event loop; start there. Its collaborators are `requests` of clients, `hooks` with `job_restart` and
`preflightwatch`, `health`, `housekeeping` and `clean_stop`. `assembly` builds them, with `bootstrap`, and `server` runs
the process. Below them lie the packages `network`, `disk` and `reporting`.

One of identical replicas starts in `identical`: it takes a directory of the `volume`, and waits in the `lobby` for
a cluster. `loadcheck` is a program of its own, which tries whether a node could load the user's classes.

No decision of the Raft protocol is made here. Those are in `zraft.raft`, and `zraft.replica` carries them out; the
simulator runs both without this package.
"""
