"""What commands ask and order the nodes about the job; `zraft.job` tells its whole way.

* `stop`, `start` and `job_restart` do the work of their commands. `remains` judges what a stop has left, and
  `reread` has the nodes read the job's variables again.
* `readywait` waits for a ready run, and `removal` says what the removal of a member means for the job.
* `short_grace` warns of the commands that deny the job its stop grace.
* `history` finds the past runs, and `output` what they have printed.
"""
