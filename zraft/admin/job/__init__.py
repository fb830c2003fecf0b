"""What commands ask and tell the nodes about the job. `zraft.job` describes the job as a whole.

* `stop`, `start` and `restart` do the work of the ``zraft job`` commands with these names.
* `remains` finds the nodes on which the job may still be up after a stop.
* `pair_restart` follows the restart of a service that the leader hook starts and the follower hook stops.
* `reread` has the nodes read the job's variables again.
* `removal` says whether removing a member could let the job run twice.
* `short_grace` warns of the commands that deny the job its stop grace.
* `history` finds the past runs, `power_offs` how the power-off of a run's host has ended, and `output` what the runs
  have printed.
"""
