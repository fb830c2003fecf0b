"""The checks that need the guard or the lease; `zraft.job.checking` has the others.

* `preflight` repeats, while the node runs, whether this host could start the job now.
* `manager_check` asks the manager of a managed service whether that can be the job.
* `host_loss` predicts how long the job pauses after the loss of its host, and `host_loss_line` has the words for that.
"""
