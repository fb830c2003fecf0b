"""The checks that need the guard or the lease; `zraft.job.checking` has the others.

* `preflight` repeats, while the node runs, whether this host could start the job now.
* `host_loss` predicts how long the job pauses after the loss of its host, and `host_loss_line` has the words for that.
"""
