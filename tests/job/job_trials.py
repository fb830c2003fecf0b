"""What the tests of the job commands on a real `Cluster` share."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager


def job(cluster, verb, *words, **variables):
    return json.loads(cluster.run("job", verb, "--json", *words, **variables).stdout)


def runs(cluster):
    file = cluster.place / "runs"
    return file.read_text().split() if file.exists() else []


@contextmanager
def writing(cluster):
    """Have a client write during the block, and raise its error."""
    done = threading.Event()

    def write():
        count = 0
        with cluster.client() as client:
            while not done.wait(0.02):
                client.kv.put("count", str(count))
                count += 1
        return count

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        assert writer.result() > 0
