"""Compares the verdict with the truth (V1, V2), in a cluster of its own that runs a user's job.

1. `model` draws how the job is configured and what each version of it does. It knows whether the service really runs.
2. `host` runs that job under the simulated guard, with its check and its floating IP.
3. `trial` deploys bad versions, disturbs nodes, and computes the real verdict from the statuses all the while.
"""
