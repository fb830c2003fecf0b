"""Clusters that run a user's job, to compare the verdict with the truth (V1, V2), and to try an operator's commands.

1. `model` draws how the job is configured and what each version of it does. It knows whether the service really runs.
2. `host` runs that job under the simulated guard, with its check and its floating IP; `cluster` has all hosts.
3. `trial` deploys bad versions, disturbs nodes, and computes the real verdict from the statuses all the while.
   In the end some hosts may lose the job's program. Or it repairs only one node,
   which the broken ones must not starve.
4. `commands` pauses, restarts, drains, removes and replaces, during partitions. `stops` adds stops and starts.
5. `long_stops` gives the job a stop grace, and harms its node while it finishes.
"""
