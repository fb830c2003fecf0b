"""Clusters that run a user's job, to check the reported health (V1, V2) and the operator's commands.

The *verdict* is the health that ``zraft status`` reports, such as OK or DEGRADED. The *service* is what the job
provides to its clients. A *trial* is one scenario in such a cluster.

1. `model` draws how the job is configured and what each version of it does. It knows whether the service really runs.
2. `host` runs that job under the simulated guard, with its check and its floating IP; `cluster` has all hosts.
3. `trial` deploys bad versions and disturbs nodes, while it compares the product's verdict with the model. At the end,
   some hosts may lose the job's program. It may also repair only one node, which must then get the job.
4. `commands` pauses, restarts, drains, removes and replaces, during partitions. `stops` adds stops and starts.
5. `long_stops` gives the job a stop grace, and causes faults on its node while the job is stopping.
6. `failed_stops` restarts the other nodes after a follower hook has failed.
"""
