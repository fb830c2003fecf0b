#!/usr/bin/env python3
"""Measures the time and memory that a node needs to read its log: a million entries of 256 bytes, on one processor.

    python scripts/bench/recovery.py                        # a minute; 350 MB in the temporary directory
    python scripts/bench/recovery.py --entries 100000 --keys 1000

Each entry puts one key. The log is written as a node writes it, then a node of its own starts with it, which is the
only voter of its cluster. Prints when it had read the log ("started" in its own log), when it had applied all of it and
answered a read, and the most memory that it needed on the way beside what it kept.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from itertools import count, islice
from pathlib import Path

import msgspec

from zraft import Client, config
from zraft.machines.kv.commands import Put
from zraft.machines.state import OWN_SESSION
from zraft.node.bootstrap import open_storage
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryKind, HardState, Membership, encode_membership
from zraft.wire.requests import Batch

NODE = "n1"
PER_WRITE = 500
"""Entries that become durable together."""
MEBIBYTE = 1 << 20


def entries(disk_id: str, total: int, size: int, keys: int) -> Iterator[Entry]:
    """Return so many: who votes, then puts that hold `size` bytes each; a key is put again after `keys` others."""
    yield Entry(1, 1, EntryKind.MEMBERSHIP, 1, encode_membership(Membership((NODE,), disk_ids={NODE: disk_id})))
    for index in range(2, total + 1):
        key = b"%08d" % (index % keys)
        bare = msgspec.msgpack.encode(Batch(OWN_SESSION, 0, "kv", [msgspec.msgpack.encode(Put(key, b""))]))
        value = b"v" * max(0, size - len(bare) - 4)
        command = msgspec.msgpack.encode(Put(key, value))
        yield Entry(1, index, EntryKind.COMMAND, index, msgspec.msgpack.encode(Batch(OWN_SESSION, 0, "kv", [command])))


def write(file: Path, total: int, size: int, keys: int) -> int:
    """Write a log as a node does, segment by segment; return how many bytes its directory holds."""
    settings = config.load(file)
    storage = open_storage(settings, NODE)
    numbers = count(1)
    storage.write([Write(next(numbers), 1, hard_state=HardState(1, NODE))])
    found = entries(storage.disk_id, total, size, keys)
    while batch := list(islice(found, PER_WRITE)):
        storage.write([Write(next(numbers), 1, entries=batch)])
        storage.prepare()
    storage.settle()
    storage.close()
    return sum(file.stat().st_size for file in settings.data_directory(NODE).iterdir())


def memory(pid: int, what: str) -> float:
    """Return a figure of /proc/PID/status in MiB: VmHWM is the most that there ever was, VmRSS what there is."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(what)) * 1_024 / MEBIBYTE


def report(done: str, began: float, pid: int) -> None:
    """Say how long it took until that was done, and how much memory."""
    peak, kept = memory(pid, "VmHWM"), memory(pid, "VmRSS")
    took_s = time.monotonic() - began
    print(f"{done} after {took_s:.1f} s; at most {peak:,.0f} MiB, {kept:,.0f} MiB kept: {peak / kept:.2f} times")


def main() -> None:
    """Write the log, start the node, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--bytes", type=int, default=256, help="what an entry holds")
    parser.add_argument("--keys", type=int, default=1_000_000, help="how many different ones they put")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="zraft-recovery-") as folder:
        file = Path(folder) / "cluster.yaml"
        ends = {end: f"ipc://{NODE}.{end}" for end in ("peer", "client", "events")}
        file.write_text(json.dumps({"nodes": [{"id": NODE, **ends}], "storage": {"snapshot_bytes": 1 << 40}}))
        with ProcessPoolExecutor(1) as writer:  # A directory belongs to one process, until that has ended.
            size = writer.submit(write, file, args.entries, args.bytes, args.keys).result()
        print(f"{args.entries:,} entries of {args.bytes} bytes: {size / MEBIBYTE:,.0f} MiB on disk", flush=True)
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
        began = time.monotonic()
        command = [sys.executable, "-m", "zraft", "node", "run", "--id", NODE, "--config", str(file)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:  # noqa: S603 - our own program
            assert node.stdout is not None
            for line in node.stdout:
                print(f"  {time.monotonic() - began:5.1f} s  {line}", end="")
                if " started: " in line:
                    break
            report("read back", began, node.pid)
            with Client(config=str(file), timeout_s=300) as client:
                client.kv.get(b"%08d" % 0)
            report("applied", began, node.pid)
            node.terminate()
            node.stdout.read()


if __name__ == "__main__":
    main()
