"""A user's type checker sees the signatures of a replicated class, in a program outside the checkout."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.processes]

PROGRAM = """
from concurrent.futures import Future
from typing import assert_type

import zraft


class Jobs(zraft.Replicated):
    version = 2
    waiting: list[str] = []

    @zraft.command
    def add(self, job: str, *, urgent: bool = False) -> int:
        self.waiting.append(job)
        return self.count()

    @zraft.command(since=2)
    def take(self) -> str | None:
        return self.waiting.pop()

    @zraft.query
    def count(self, prefix: str = "") -> int:
        return sum(job.startswith(prefix) for job in self.waiting)


def blocking(client: zraft.Client) -> None:
    jobs = client.machine(Jobs)
    assert_type(jobs.add("resize", urgent=True), int)
    assert_type(jobs.take(), str | None)
    assert_type(jobs.add.submit("resize"), Future[int])
    assert_type(jobs.count.watch("re").until(lambda count: count > 1), int)
    for count in jobs.count.watch():
        assert_type(count, int)
    jobs.add(1)  # arg-type
    jobs.add.submit(1)  # arg-type
    jobs.count.watch(1)  # arg-type
    jobs.add()  # call-arg
    jobs.take("resize")  # call-arg
    jobs.add.watch("resize")  # attr-defined


async def awaited(client: zraft.AsyncClient) -> None:
    jobs = client.machine(Jobs)
    assert_type(await jobs.add("resize"), int)
    assert_type(await jobs.take(), str | None)
    assert_type(await jobs.count.watch().until(bool), int)
    async for count in jobs.count.watch():
        assert_type(count, int)
    await jobs.add(1)  # arg-type
    jobs.count.watch(1)  # arg-type
    jobs.add("resize")  # unused-coroutine


def coordinate(client: zraft.Client) -> None:
    with client.singleton("a", on_start=print, on_stop=print, grace_s=1) as job, client.once("a", keep_s=1) as first:
        assert_type((job.is_active, job.token, first), tuple[bool, int, bool])
    with client.semaphore("a", 2) as held:
        assert_type((held.slot, held.token, held.lost.is_set()), tuple[int, int, bool])
    assert_type(client.kv.increment("a", by=2, ttl_s=1) + client.kv.put("a", b"", ttl_s=1), int)
    assert_type(client.lock("a").acquire(True) and client.lock("a").acquire(blocking=False), bool)
    zraft.DistDict(client, cached=True)
    client.singleton("a", on_start=1)  # arg-type
    client.kv.increment("a", by=0.5)  # arg-type
    client.semaphore("a")  # call-arg


async def coordinate_awaited(client: zraft.AsyncClient) -> None:
    async with client.singleton("a", client.kv.revision) as job, client.once("a") as first:
        assert_type((job.is_active, job.token, first), tuple[bool, int, bool])
    async with client.semaphore("a", 2) as held, client.lock("a") as lock:
        assert_type((held.slot, await held.wait_lost(), await lock.wait_lost()), tuple[int, bool, bool])
    assert_type(await client.kv.increment("a"), int)
    job.close()  # unused-coroutine


async def administer(client: zraft.AsyncClient) -> None:
    assert_type(await client.leases.numbers(), list[int])
    assert_type((await client.members.list()).leader, str)
    assert_type((await client.keys.revoke("a")).name, str)
    assert_type((await client.history.elections())[0].term, int)
    assert_type((await client.catalog.topic.delete("a")).name, str)
    await client.leases.no_such_method(1)  # attr-defined
    await client.members.remove(1)  # arg-type
    await client.catalog.broker.change(1, colour="red")  # call-arg
    await client.escort.move(1)  # call-arg
    client.members.list()  # unused-coroutine
    assert issubclass(zraft.LockLost, zraft.ZraftError) and issubclass(zraft.ClusterReplaced, zraft.Unavailable)
    zraft.Clinet()  # attr-defined
"""


def test_mypy_rejects_the_wrong_calls_and_no_others(tmp_path: Path) -> None:
    """Each wrong line ends with the code of its error."""
    pytest.importorskip("mypy")
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = re.findall(r"^(\S+): error: .*\[([\w-]+)\]$", done.stdout, re.MULTILINE)
    lines = enumerate(PROGRAM.splitlines(), 1)
    assert found == [(f"program.py:{at}", line.partition("# ")[2]) for at, line in lines if "# " in line], done
