"""Decides when a script runs, and what follows its end. The simulator runs these rules too.

Read in this order:

1. `handover`: why two `leader` scripts never run at once.
2. `lifecycle`: the states of that script. `restartpolicy`: what follows its exit.
3. `scheduler`: which script is due. `retries`: when a failed `follower` or `leader_changed` script runs again.
   `rereading`: when the scripts get new values from an `env_file`.
4. `healthcheck`: the script that decides whether the node is fit to lead.
5. What the scripts have done: `lastrun` judges the newest run on this node, and `runhistory` the runs on all nodes.
   `probation` remembers a fault, `following` a missed leader, and `leftovers` processes that outlive their script.
   `startstop` notices start and stop scripts that lack a mode, and `last_cleanup` a cleanup that failed or timed out.
   `zraft.wire.script_exit` says whether a run has failed.
6. `previousruns`: what earlier processes of the node have left.
"""
