"""A node: an actor that runs a `Replica` with real sockets, files, processes and time.

* `actor`: the event loop; start there.
* `requests`: serves the client socket. `release_link` adds the job's release to a status.
  `growth` checks the configuration before a cluster of one gets a member.
* `hooks`: passes the results of hooks and checks to the replica. `preflight_watch` checks that the job could start.
  `job_restart` serves ``zraft job restart``, and `job_reload` takes a new job. Both use `background_reads`.
  `cleanup_look` checks the follower hook before a request stops the job.
  `shutdown_watch` excuses the health check of a managed unit while the host shuts down.
* `health`: the process's part of the status. `housekeeping` does the periodic work, and `clean_stop` ends the loop.
* `assembly`: builds all these, with parts from `bootstrap`. `server` runs the process.
* `first_start`: refuses to start beside members whose release is too old. `boot_record` notices a reboot.
* `network`, `disk` and `reporting`: the packages for sockets, for blocking writes, and for logs and metrics.
* `identical`: starts one of several identical replicas, as in containers. It takes a directory of the `volume`, and
  waits in the `lobby` for a cluster.
* `load_check`: a program of its own, which tries whether a node could load the user's classes.

No decision of the Raft protocol is made here. Those are in `zraft.raft`, and `zraft.replica` carries them out; the
simulator runs both without this package.
"""
