"""Decides which node runs the job. Running the job and the hooks belongs in `zraft.hooks`.

* `placement` gets each role change, and decides whether this node *should* run the job. `paused_check` excuses a
  failing health check during a pause, and `planned_stop` lets the job finish before the node gives it up.
* `lease_holder` decides whether the node *may* run the job, and sends the orders to the guard. `consensus` is all that
  it uses of Raft, and `lease_notices` has the proofs that a script lease has ended.
* `last_holder` tracks whether the previous lease holder's service is down, and `power_off` runs the power-off hook.
  `stop_memory` keeps that knowledge across restarts, and `removals` keeps that node a member meanwhile.
* `stop_proof` decides when ``zraft job stop`` is complete.
* `run_recorder` describes the runs of the job on this node, and `witness` writes down those of any node.
* `status` reports the lease holder, what a leader waits for, and warnings.

The numbered steps that these modules cite are those of the proof in `zraft.hooks.deciding.guarantee`.
"""
