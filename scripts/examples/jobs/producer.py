# producer.py
from jobs import Jobs

import zraft

with zraft.Client(".zraft/cluster.yaml") as client:
    jobs = client.machine(Jobs)
    print("added job", jobs.add("resize"))
    futures = [jobs.add.submit(f"mail {number}") for number in range(3)]  # in flight together
    print("added jobs", [future.result() for future in futures])
