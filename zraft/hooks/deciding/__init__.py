"""Decides when a hook runs, and what follows its end. The simulator runs these rules too.

Start with `scheduler`, which reads as the story of a role change. `guarantee` proves that two leader hooks never run at
once. The scheduler has these parts. A part may use those above it, and none refers back to the scheduler.

================  ==================================================  ================================================
part              answers                                             with
================  ==================================================  ================================================
`lifecycle`       Which state is the leader hook in?
`ordered_runs`    Which run is a report about?
`owed_cleanups`   Is a cleanup still pending?
`role_hooks`      When is a failed follower hook repeated, and when   `retries`: the backoff; `following`: a missed
                  does a notification run?                            leader
`leader_hook`     Is the job ready, and has it failed?                `last_run`: the evidence; `leftovers` and
                                                                      `daemon_loop`: processes that outlive their hook
`stop_progress`   How far has a planned stop come?
`retirement`      When may a new job replace this one?
`node_condition`  Is this node fit to run the job?                    `health_check`; `probation`: an earlier fault
`rereading`       When do hooks get new values from an `env_file`?
================  ==================================================  ================================================

`hook_events` turns a report of the guard into an event; `zraft.hooks.running.guard_reports` has those reports, and
`zraft.wire.script_exit` says whether a run has failed. Two modules only watch: `last_cleanup` for a cleanup that failed
or timed out, and `run_history` for the runs on all nodes. `previous_runs` reads what earlier processes of the node have
left.
"""
