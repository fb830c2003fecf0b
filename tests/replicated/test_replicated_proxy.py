"""`client.machine` and watched queries, with real nodes."""

import asyncio
import inspect
import itertools
import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.replicated.plain_machine import Board
from tests.replicated.proxied import Job, Queue, Taken, running
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from zraft import AsyncClient, Client, InvalidRequest, Unavailable, config
from zraft.client import query_watch
from zraft.client.transport import watched_queries
from zraft.errors import TooLarge, WrongArgument
from zraft.wire.link import Channel
from zraft.wire.requests import QUERY_WATCHES, Queries

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def app() -> Iterator[Cluster]:
    with running() as made:
        yield made


@pytest.fixture
def file(app: Cluster, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("ZRAFT_MACHINES", app.environment["ZRAFT_MACHINES"])
    return app.directory / "cluster.yaml"


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(4) as made:
        yield made


@pytest.fixture
def client(file: Path, pool: ThreadPoolExecutor) -> Iterator[Client]:
    """Open a client. It is closed before the pool, which ends the threads that still wait."""
    with Client(file, timeout_s=PATIENCE_S) as made:
        yield made


@pytest.fixture
def jobs(client: Client) -> Queue:
    made = client.machine(Queue)
    made.clear()
    return made


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[Queries]:
    """Record the requests with queries that the clients of this process send."""
    found, send = [], Channel.send

    def recording(link: Channel, request: Any, *rest: Any) -> int | None:
        id = send(link, request, *rest)
        if id and isinstance(request, Queries):
            found.append(request)
        return id

    monkeypatch.setattr(Channel, "send", recording)
    return found


def watched(sent: list[Queries]) -> list[int]:
    """Return how many queries each request has watched."""
    return [len(each.queries) for each in sent if each.machine == QUERY_WATCHES]


# -- calls -------------------------------------------------------------------------------------------------------------


def test_calls_block_or_return_futures(jobs: Queue) -> None:
    assert jobs.add("a") == 1
    futures = [jobs.add.submit(text=str(number)) for number in range(2_000)]
    assert [each.result() for each in futures] == list(range(2, 2_002))
    assert (jobs.take(), jobs.count(), jobs.has.submit("7").result()) == (Job(1, "a"), 2_000, True)


def test_declared_exception_and_wrong_argument_hit_only_their_call(jobs: Queue) -> None:
    futures = [jobs.add.submit(text, once=True) for text in "aab"]
    for call in (jobs.add, jobs.add.submit, jobs.has.watch):
        with pytest.raises(WrongArgument, match="Expected `str`, got `int`"):
            call(1)
    assert (futures[0].result(), repr(futures[1].exception()), futures[2].result()) == (1, "Taken('a')", 2)


def test_calls_are_awaited(file: Path, jobs: Queue) -> None:
    async def calls() -> None:
        async with AsyncClient(file, timeout_s=PATIENCE_S) as client:
            queue = client.machine(Queue)
            assert await asyncio.gather(asyncio.create_task(queue.add("a")), queue.add("b")) == [1, 2]
            with pytest.raises(Taken):
                await queue.add("a", once=True)
            assert (await queue.take(), await queue.count()) == (Job(1, "a"), 1)

    asyncio.run(calls())


def test_proxy_describes_itself_and_has_no_state(jobs: Queue, client: Client) -> None:
    assert repr(jobs) == "<Queue, the state machine 'work' of a cluster: add, take, clear, count, has>"
    assert repr(jobs.count) == "<query count() -> int of the state machine 'work'>"
    assert str(inspect.signature(jobs.add)) == "(text: str, *, once: bool = False) -> int"
    assert (jobs.__doc__, jobs.add.__doc__) == ("Jobs that wait.", "Add a job, and return its number.")
    for name, cure in (("waiting", "write a @zraft.query"), ("plain", "mark it with @zraft.query"), ("ad", "has no")):
        with pytest.raises(AttributeError, match=cure):
            getattr(jobs, name)
    with pytest.raises(AttributeError, match="write a @zraft.command"):
        jobs.waiting = []
    with pytest.raises(WrongArgument, match="is a command"):
        jobs.take.watch()
    for wrong in (Board, Queue(), "work"):
        with pytest.raises(WrongArgument, match="subclass of zraft.Replicated"):
            client.machine(wrong)


@pytest.mark.parametrize(
    ("machines", "given", "name"),
    [
        ({"a": "tests.replicated.proxied:Queue", "b": "other:Queue"}, None, "a"),
        ({"a": f"{__name__}:Queue"}, None, "a"),
        ({"a": "tests.replicated.proxied:Queue", "b": "tests.replicated.proxied:Queue"}, None, "queue"),
        ({"a": "tests.replicated.proxied:Job"}, None, "queue"),
        ({"a": "tests.replicated.proxied:Queue"}, "b", "b"),
    ],
)
def test_name_of_the_machine(file: Path, machines: dict[str, str], given: str | None, name: str) -> None:
    with Client(msgspec.structs.replace(config.load(file), machines=machines)) as client:
        assert f"the state machine {name!r}" in repr(client.machine(Queue, given))


def test_class_of_a_script_has_the_name_of_the_configuration(app: Cluster, file: Path) -> None:
    (app.place / "shop.py").write_text(
        "import sys, zraft\nclass Till(zraft.Replicated): ...\nprint(zraft.Client(sys.argv[1]).machine(Till))"
    )
    environment = app.environment | {"ZRAFT_MACHINES": "{cash: 'shop:Till', other: 'bank:Till'}"}
    for how in (["shop.py"], ["-m", "shop"]):
        assert b"'cash'" in subprocess.check_output([sys.executable, *how, file], cwd=app.place, env=environment)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_proxy_works_as_a_copy_and_after_a_fork(jobs: Queue) -> None:
    assert (pickle.loads(pickle.dumps(jobs)).add("a"), pickle.loads(pickle.dumps(jobs.add))("b")) == (1, 2)
    work = lambda: jobs.has.watch("c").until(bool) and jobs.add("d")
    child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    child.start()
    jobs.add("c")
    assert jobs.has.watch("d").until(bool, PATIENCE_S)
    child.join(PATIENCE_S)
    assert child.exitcode == 0


# -- watches -----------------------------------------------------------------------------------------------------------


def test_loop_gets_the_present_answer_and_each_other_one(client: Client, pool: ThreadPoolExecutor, sent: Any) -> None:
    client.command("board", b"x=1")
    answers = iter(client.watch_query("board", b"x", int))
    assert next(answers) == 1
    following = pool.submit(next, answers)
    eventually("it waits", lambda: watched(sent))
    for command in (b"x=1", b"y=5", b"x=2"):
        client.command("board", command)
    assert following.result(PATIENCE_S) == 2
    client.command("board", b"x=3")
    client.command("board", b"x=4")
    assert next(answers) == 4
    client.command("board", b"x=bad")
    with pytest.raises(InvalidRequest, match="a bad text"):
        next(answers)


def test_two_workers_share_the_jobs_and_then_rest(
    file: Path, client: Client, jobs: Queue, pool: ThreadPoolExecutor, sent: list[Queries]
) -> None:
    def work(queue: Queue) -> None:
        while queue.count.watch().until(bool):
            done.extend(filter(None, [queue.take()]))

    def last_index() -> int:
        return max(each.last_index for each in client.status().values() if each)

    done: list[Job] = []
    with Client(file, timeout_s=PATIENCE_S) as first, Client(file, timeout_s=PATIENCE_S) as second:
        workers = [pool.submit(work, each.machine(Queue)) for each in (first, second)]
        for number in range(30):
            jobs.add(str(number))
        eventually("all jobs are done", lambda: len(done) == 30)
        assert sorted(job.number for job in done) == list(range(1, 31))
        entries, before = last_index(), len(sent)
        with pytest.raises(TimeoutError, match="within 3.5 s"):
            jobs.count.watch().until(bool, timeout_s=3.5)
        assert last_index() <= entries + 1, "the last take of the other worker may have been under way"
        assert len(sent) - before <= 12
    assert [type(each.exception(PATIENCE_S)) for each in workers] == [Unavailable] * 2


def test_waiting_holds_up_no_other_call_or_watch(jobs: Queue, pool: ThreadPoolExecutor, sent: list[Queries]) -> None:
    first = pool.submit(jobs.has.watch("a").until, bool)
    eventually("it waits", lambda: watched(sent))
    second = pool.submit(jobs.has.watch("b").until, bool)
    eventually("both wait in one request, long before the first ends", lambda: 2 in watched(sent), 2.5)
    assert (jobs.count(), jobs.add("b"), second.result(PATIENCE_S), first.done()) == (0, 1, True, False)


def test_many_tasks_wait_and_can_be_cancelled(file: Path, jobs: Queue, sent: list[Queries]) -> None:
    async def first_change(queue: type[Queue]) -> int:
        async for count in queue.count.watch():
            if count:
                return count
        raise AssertionError("the loop has ended")

    async def waits() -> None:
        async with AsyncClient(file, timeout_s=PATIENCE_S) as client, asyncio.timeout(PATIENCE_S):
            queue = client.machine(Queue)
            tasks = [asyncio.create_task(queue.has.watch(str(number)).until(bool)) for number in range(2_000)]
            counter = asyncio.create_task(first_change(queue))
            await asyncio.to_thread(eventually, "all wait", lambda: 2_001 in watched(sent))
            await queue.add("7")
            assert (await tasks.pop(7), await counter, any(each.done() for each in tasks)) == (True, 1, False)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            with pytest.raises(TimeoutError):
                await queue.has.watch("none").until(bool, 0.5)
            assert watched(sent)[-1] <= 1

    asyncio.run(waits())


def test_watch_beyond_the_limit_fails_alone(
    jobs: Queue, pool: ThreadPoolExecutor, sent: list[Queries], monkeypatch: pytest.MonkeyPatch
) -> None:
    first = pool.submit(jobs.has.watch("a").until, bool)
    eventually("it waits", lambda: watched(sent))
    with pytest.raises(TooLarge, match="1,048,576 bytes in all"):
        jobs.has.watch("b" * (1 << 20)).until(bool)
    monkeypatch.setattr(watched_queries, "WATCHED_MAX", 1)
    with pytest.raises(TooLarge, match="watch 1 queries"):
        jobs.has.watch("b").until(bool)
    jobs.add("a")
    assert first.result(PATIENCE_S)


def test_loop_ends_when_its_client_is_closed(client: Client, jobs: Queue, pool: ThreadPoolExecutor, sent: Any) -> None:
    answers = pool.submit(list, jobs.count.watch())
    eventually("it waits", lambda: watched(sent))
    client.close()
    assert answers.result(PATIENCE_S) == [0]


def test_ctrl_c_ends_a_wait_and_the_client_goes_on(jobs: Queue, pool: ThreadPoolExecutor, sent: Any) -> None:
    pool.submit(lambda: eventually("it waits", lambda: watched(sent)) and os.kill(os.getpid(), signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        jobs.count.watch().until(bool, PATIENCE_S)
    assert jobs.add("a") == jobs.count.watch().until(bool)


def test_watch_outlasts_the_timeout_of_its_client_and_a_lost_majority(
    app: Cluster, jobs: Queue, pool: ThreadPoolExecutor, sent: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(query_watch, "ASK_AGAIN_S", 0.0)
    leader = app.leader()
    killed = [leader, next(each for each in ("n1", "n2") if each != leader)]
    with Client(app.directory / "cluster.yaml", timeout_s=PATIENCE_S) as hasty:
        answers = iter(hasty.machine(Queue).count.watch())
        assert next(answers) == 0
        hasty._caller.connection.timeout_s = 0.5
        following = pool.submit(lambda: list(itertools.islice(answers, 1)))
        eventually("it waits", lambda: watched(sent))
        for node in killed:
            app.run("cluster", "kill", node)
        sent.clear()
        eventually("it has failed once", lambda: len([*itertools.groupby(each.machine for each in sent)]) > 2)
        for node in killed:
            app.run("cluster", "start", node)
        app.remember()
        jobs.add("a")
        assert following.result(PATIENCE_S) == [1]


def test_watch_follows_a_killed_leader(app: Cluster, jobs: Queue, pool: ThreadPoolExecutor, sent: Any) -> None:
    leader, waiting = app.leader(), pool.submit(jobs.count.watch().until, bool)
    eventually("it waits", lambda: watched(sent))
    app.run("cluster", "kill", leader)
    jobs.add("a")
    assert waiting.result(query_watch.ASK_AGAIN_S) == 1
    app.run("cluster", "start", leader)
    app.remember()
