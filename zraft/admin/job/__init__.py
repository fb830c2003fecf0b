"""What commands ask and tell the nodes about the job. `zraft.job` describes the job as a whole.

* `stop`, `start` and `restart` do the work of the ``zraft job`` commands with these names.
* `polling` is the loop in which they wait for the nodes' statuses to change.
* `assumed_stop` gives the nodes the operator's word that the job is down on one of them.
* `standby_cleanups` has the other nodes run their follower hook after a stop.
* `handover` follows the old job after a transfer, and `kills` finds the runs that needed SIGKILL.
* `remains` finds the nodes on which the job may still be up after a stop.
* `pair_restart` follows the restart of a service that the leader hook starts and the follower hook stops.
* `reread` has the nodes read the job's variables again.
* `removal` says whether removing a member could let the job run twice.
* `history` finds the past runs, `power_offs` how the power-off of a run's host has ended, and `output` what the runs
  have printed. `run_words` says why a run has ended, and how long the job was down.
"""
