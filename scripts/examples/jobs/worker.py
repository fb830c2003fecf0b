# worker.py
from contextlib import suppress

from jobs import HOLD_MS, Jobs, QueueEmpty

import zraft

with zraft.Client(".zraft/cluster.yaml") as client, suppress(KeyboardInterrupt):
    jobs = client.machine(Jobs)
    while True:
        try:
            job = jobs.take()
        except QueueEmpty:
            with suppress(TimeoutError):  # By then, the job of a worker that has vanished is due.
                jobs.count.watch().until(lambda count: count > 0, timeout_s=HOLD_MS / 1000)
        else:
            print("working on", job.task, flush=True)
            jobs.finish(job.number)
