"""Once, semaphores, and the habits of locks."""

import asyncio
import json
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.errors import InvalidRequest, LockLost
from zraft.system.descriptors import is_readable

pytestmark = pytest.mark.processes


def zraft(*words, code=0):
    done = subprocess.run(
        [sys.executable, "-m", "zraft", *words], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == code, done
    return done.stdout if code == 0 else done.stderr


def in_line(client, name, count):
    return eventually(f"{count} stand in line", lambda: len(found := client.locks(name)) == count and found)


def is_first(client, name, **options):
    with client.once(name, **options) as first:
        return first


def test_others_wait_for_a_success_and_the_next_follows_a_failure(zraft_client):
    with ThreadPoolExecutor(3) as pool:
        with pytest.raises(KeyError), zraft_client.once("a/1") as first:
            others = [pool.submit(is_first, zraft_client, "a/1") for _ in range(3)]
            in_line(zraft_client, "a/1", 4)
            raise KeyError(first)
        assert sorted(each.result() for each in others) == [False, False, True]
    assert [is_first(zraft_client, name) for name in ("a/1", "a%2F1", "a", "a/1/b", "a")] == [0, 1, 1, 1, 0]
    assert zraft_client.lock("a").acquire(False), "no record is in its line"


def test_once_without_its_block_is_no_condition(zraft_client):
    with pytest.raises(TypeError, match="with client.once"):
        bool(zraft_client.once("a"))


def test_lost_lock_is_an_error_and_records_nothing(zraft_client):
    with pytest.raises(LockLost), zraft_client.once("a"):
        zraft_client.leases.end(in_line(zraft_client, "a", 1)[0].lease)
    assert is_first(zraft_client, "a")


def test_success_is_forgotten_after_keep_s(zraft_client):
    assert is_first(zraft_client, "a", keep_s=1_000) and 900 < zraft_client.kv.time_left("zraft.once.a") <= 1_000
    assert is_first(zraft_client, "b", keep_s=0.2)
    eventually("it is forgotten", lambda: is_first(zraft_client, "b"))
    with pytest.raises(InvalidRequest, match="keep_s"):
        zraft_client.once("c", keep_s=0)


def test_once_of_the_shell_shares_its_record(zraft_client):
    zraft("once", "a", "--", "sh", "-c", "exit 7", code=7)
    assert [zraft("once", "a", "--keep", "500", "--", "echo", "done") for _ in range(2)] == ["done\n", ""]
    assert not is_first(zraft_client, "a") and 400 < zraft_client.kv.time_left("zraft.once.a") <= 500
    assert "--keep" in zraft("once", "b", "--keep", "-1", "--", "true", code=2)


def test_shell_lists_its_attempts(zraft_client):
    zraft("once", "a/1", "--", "sh", "-c", "kill -TERM $$", code=143)
    zraft("once", "a/1", "--", "sh", "-c", "exit 37", code=37)
    inside = json.loads(zraft("once", "b", "--", sys.executable, "-m", "zraft", "once", "--list", "b", "--json"))
    assert [(each["name"], each["result"], each["attempts"]) for each in inside] == [("b", "running", 1)]
    _, failed, succeeded = zraft("once", "--list").splitlines()
    assert failed.endswith("failed (exit code 37), 2 attempts") and succeeded.split()[-2:] == ["s", "succeeded"]


def test_slots_are_given_in_order_and_the_lowest_free_one_first(zraft_client):
    holders = [zraft_client.semaphore("s", 3) for _ in range(5)]
    assert [each.acquire(False) for each in holders[:4]] == [True, True, True, False]
    with ThreadPoolExecutor(2) as pool:
        waiting = [(pool.submit(holders[n].acquire, PATIENCE_S), in_line(zraft_client, "s", n + 1))[0] for n in (3, 4)]
        shown = json.loads(zraft("locks", "--json"))
        assert [(each["state"], each["slot"]) for each in shown] == [("holds", n) for n in range(3)] + [
            ("waits", None)
        ] * 2
        assert "semaphore[2]" in zraft("locks")
        holders[1].release()
        assert waiting[0].result() and not waiting[1].done() and holders[1].lost.is_set()
        zraft_client.leases.end(int(shown[0]["lease"], 16))
        assert waiting[1].result() and holders[0].lost.wait(PATIENCE_S)
    assert [each.slot for each in holders] == [0, 1, 2, 1, 0]
    assert [each.token for each in holders] == sorted({each.token for each in holders})


def test_waiters_take_all_slots_that_are_freed_together(zraft_client):
    holders = [zraft_client.semaphore("s", 4) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        with zraft_client.lock("s"):
            waiting = [pool.submit(each.acquire, PATIENCE_S) for each in holders]
            in_line(zraft_client, "s", 5)
        assert all(each.result() for each in waiting) and {each.slot for each in holders} == {0, 1, 2, 3}


def test_threads_that_share_a_semaphore_have_a_slot_each(zraft_client):
    shared, together = zraft_client.semaphore("s", 3), threading.Barrier(3, timeout=PATIENCE_S)

    def work(_):
        with shared as held:
            together.wait()
            return held.slot, shared.slot

    with ThreadPoolExecutor(6) as pool:
        assert sorted(pool.map(work, range(6))) == [(n, n) for n in (0, 0, 1, 1, 2, 2)]
    assert not zraft_client.locks()


def test_block_that_has_released_its_slot_does_not_end_that_of_another(zraft_client):
    shared = zraft_client.semaphore("s", 2)
    with ThreadPoolExecutor(1) as pool, shared:
        assert pool.submit(shared.acquire).result()
        shared.release()
    assert [each.slot for each in zraft_client.locks()] == [1]


def test_acquire_takes_the_arguments_of_threading(zraft_client):
    holder, other = zraft_client.lock("a"), zraft_client.lock("a")
    assert holder.acquire(blocking=False)
    assert not any([other.acquire(False), other.acquire(blocking=False), other.acquire(True, 0.1), other.acquire(0.1)])
    with pytest.raises(InvalidRequest):
        other.acquire(False, 1)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(other.acquire, True)
        with pytest.raises(TimeoutError):
            waiting.result(1.5)  # True is not one second.
        holder.release()
        assert waiting.result()


def test_asyncio_has_them_all(zraft_config):
    async def scenario():
        async with AsyncClient() as client:
            shared, once, together = client.semaphore("s", 2), client.once("a"), asyncio.Barrier(2)

            async def work():
                async with shared as held, once as first:
                    await together.wait() if not first else await client.kv.increment("n")
                    return held.slot == shared.slot, first

            assert sorted(await asyncio.gather(*(work() for _ in range(5)))) == [(True, False)] * 4 + [(True, True)]
            async with client.lock("b") as lock:
                assert not await lock.wait_lost(0.01)
                lost = asyncio.create_task(lock.wait_lost())
                await client.leases.end((await client.locks("b"))[0].lease)
                assert await lost

    asyncio.run(asyncio.wait_for(scenario(), PATIENCE_S))


def test_ttl_and_increment_from_the_shell_and_through_an_export(zraft_client, tmp_path):
    zraft("kv", "put", "a", "1", "--ttl", "500", "--if-absent")
    assert [zraft("kv", "increment", "a", *more) for more in ((), ("--by", "-5"), ("10",))] == ["2\n", "-3\n", "7\n"]
    assert 400 < zraft_client.kv.time_left("a") <= 500
    assert "--ttl" in zraft("kv", "put", "a", "1", "--ttl", "nan", code=2)
    (tmp_path / "all").write_text(zraft("kv", "export"))
    assert json.loads(zraft("kv", "import", str(tmp_path / "all"), "--json"))["left_out"] == 0
    assert 400 < zraft_client.kv.time_left("a") <= 500
    zraft("kv", "put", "a", "1", "--ttl", "0.1")
    eventually("it has expired", lambda: zraft_client.kv.get("a") is None)


@pytest.mark.parametrize(("code", "is_success"), [(0, True), (None, True), (1, False), ("", False)])
def test_exit_inside_once_counts_as_its_exit_code(zraft_client, code, is_success):
    with pytest.raises(SystemExit), zraft_client.once("a"):
        sys.exit(code)
    assert is_first(zraft_client, "a") != is_success


@pytest.mark.parametrize("handler", ["end", "functools.partial(lambda *_: sys.exit(0))"])
def test_exit_of_a_signal_handler_records_no_success(zraft_client, handler):
    program = f"""
import functools, signal, sys, zraft
def end(number, frame):
    del number, frame
    sys.exit(0)
signal.signal(signal.SIGTERM, {handler})
with zraft.Client().once("a"):
    signal.raise_signal(signal.SIGTERM)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=PATIENCE_S)
    assert is_first(zraft_client, "a")


def test_shell_waits_for_the_work_of_another_or_gives_up(zraft_client):
    with ThreadPoolExecutor(1) as pool:
        with zraft_client.once("a"):
            waiting = pool.submit(zraft, "once", "a", "--", "echo", "again")
            assert zraft("once", "-n", "a", "--", "echo", "again") == ""
            assert "not free in time" in zraft("once", "a", "--wait", "0.1", "--", "true", code=124)
            in_line(zraft_client, "a", 2)
        assert waiting.result() == ""


@pytest.mark.parametrize("command", ["lock", "once"])
def test_shell_names_the_holder_only_on_a_terminal(zraft_client, command):
    words = [sys.executable, "-m", "zraft", command, "a", "--", "true"]
    ours, theirs = os.openpty()
    with open(ours, "rb", 0) as screen, open(theirs, "wb") as terminal:
        with zraft_client.lock("a"):
            piped = subprocess.Popen(words, stderr=subprocess.PIPE)
            holder, _ = in_line(zraft_client, "a", 2)
            zraft_client.kv.put(holder.key, b'{"host":"web\\n\\u001b[2J","pid":7}', lease=holder.lease)
            watched = subprocess.Popen(words, stderr=terminal)
            assert is_readable(ours, PATIENCE_S)
            assert screen.readline() == b"zraft: waiting for a, held by web\\n\\x1b[2J, pid 7\r\n"
        assert (piped.communicate(timeout=PATIENCE_S)[1], piped.returncode, watched.wait(PATIENCE_S)) == (b"", 0, 0)
        subprocess.run(words, stderr=terminal, check=True, timeout=PATIENCE_S)
        assert not is_readable(ours, 0), "it is said once, and not for a free lock"


@pytest.mark.parametrize(("end", "code"), [("done", 0), ("signal", 143), ("lost", 124)])
def test_shell_records_only_after_the_background_work(zraft_client, end, code):
    script = "exec 3<&0; (while kill -0 $$ 2>/dev/null; do sleep 0.01; done; echo alone; read x <&3; echo done) &"
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-m", "zraft", "once", "a", "--", "sh", "-c", script], **pipes) as child:
        assert child.stdout.readline() == b"alone\n"
        lease = in_line(zraft_client, "a", 1)[0].lease
        {"done": child.stdin.close, "signal": child.terminate, "lost": lambda: zraft_client.leases.end(lease)}[end]()
        assert child.wait(PATIENCE_S) == code and child.stdout.read() == b"done\n" * (not code)
        assert (b"ended" in child.stderr.read()) == bool(code) == is_first(zraft_client, "a")


@pytest.mark.parametrize("slots", [1, 5, 100])
def test_callers_at_once_get_all_free_slots_without_blocking(zraft_client, slots):
    shared, together = zraft_client.semaphore("s", slots), threading.Barrier(12, timeout=PATIENCE_S)

    def attempt(_):
        together.wait()
        return shared.slot if shared.acquire(blocking=False) else None

    with ThreadPoolExecutor(12) as pool:
        assert sorted(each for each in pool.map(attempt, range(12)) if each is not None) == [*range(min(slots, 12))]


def test_attempt_without_time_does_not_wait_for_a_dead_program_to_expire(zraft_client):
    with zraft_client.lease(600) as lease:
        note = {"host": "gone", "pid": 1, "kind": "semaphore", "slots": 2}
        zraft_client.kv.put(f"s/{lease.number:x}", json.dumps(note), lease=lease)
        assert not zraft_client.semaphore("s", 2).acquire(blocking=False)


def test_release_after_a_failed_acquire_warns_once(zraft_client, caplog):
    shared = zraft_client.semaphore("s", 1)
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(shared.acquire).result() and not shared.acquire(False)
    for _ in range(2):
        shared.release()
    assert caplog.text.count("has freed nothing") == 1 == len(zraft_client.locks())


def test_once_that_was_skipped_does_not_record_the_work_of_another_block(zraft_client):
    once = zraft_client.once("report", blocking=False)

    def dependency():
        with once as first:
            yield first

    working, skipped = dependency(), dependency()
    assert [copy_context().run(next, each, None) for each in (working, skipped, skipped)] == [True, False, None]
    working.close()
    assert not once.is_done()


def test_once_records_nothing_if_an_unidentified_block_has_failed(zraft_client):
    once = zraft_client.once("report", blocking=False)
    assert [copy_context().run(once.enter) for _ in range(2)] == [True, False]
    once.exit(has_failed=True)
    once.exit(has_failed=False)
    with once as first:
        assert first
    assert once.is_done()
