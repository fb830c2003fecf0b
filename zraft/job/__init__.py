"""The job: the user's program, which runs on one node at a time. The configuration calls it ``hooks.leader``.

In this package, a *script* is anything that the section ``hooks`` can run: a hook, or the health check.

=========  ===============================  ===================================================
a job is   in                               by
=========  ===============================  ===================================================
defined    `zraft.config.job.definition`    `Job`; `bundled.job_mode` says whether it is a service
changed    `zraft.config.job.edit`          `JobEdit.apply`
compared   `zraft.job.compare`              `differing_keys`
judged     `zraft.job.state.job_state`       `job_state`
=========  ===============================  ===================================================

The first two lie in `zraft.config`, because the loader applies flags. The steps below follow the command
``zraft job set -- ./worker``.

1. Flags
--------
`zraft.cli.common.job_options` declares the options, once for ``job set``, ``cluster up``, ``init`` and ``join``.
`flags` decides whether a text names a file or is a line for the shell, and makes a `JobEdit`. Applied to the saved
`Job`, that gives the new one. `checking` then looks at its files, so that a typo shows now, and not at a failover.
`shell_words` parses the lines for the shell, and `hook_names` has the names of the hooks for messages.

2. File
-------
Each host has its own job, in the section ``hooks`` of ``cluster.yaml``. It is not in the Raft log, since the code is
not there either. So hosts can differ, and a node can run with an older job than its file has; `compare` finds both.
`zraft.cluster.job.change` saves the change, and `zraft.node.job_reload` applies it to a running node. `saving`
and `start_notes` serve the commands that start a node, and `saved_job` shows what is saved. `set_line`
turns that into flags again.

3. Lease
--------
Raft elects a leader, but the last one may be partitioned, and still run the job. So the new leader first commits a
*script lease*, and does that only when the last lease has been released, or has expired. `zraft.replica.job` holds the
lease, and `zraft.hooks.deciding.guarantee` proves that two runs never overlap.

4. Guard
--------
With the lease, `zraft.hooks.deciding.scheduler` orders a run. `script_env` has found its user, directory and variables.
The order goes to `zraft.hooks.guard`, a process of its own, which ends the run when the lease does, even if the node is
dead. The follower hook then undoes what the run has started. Without a job, nodes run the samples of `bundled`.

5. State
--------
Each node reports its newest run. `state` makes one phase and one cause of these reports, and every display starts from
that. `zraft.admin.job` asks the nodes, and stops, starts and awaits the job. `zraft.cli.job` prints the result.

Nothing here opens a socket, and this file imports nothing: commands load only what they use.
"""
