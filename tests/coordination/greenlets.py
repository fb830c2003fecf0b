"""A program of greenlets that use one client: ``greenlets.py gevent|eventlet early|late CONFIG``. It fails by an exception.

With ``late``, zraft is imported before the standard library is patched, as with ``gunicorn --preload``.
"""

import importlib
import sys

LIBRARY, WHEN, CONFIG = sys.argv[1:]
if WHEN == "late":
    for name in ("client", "locks", "watches", "history", "members"):
        importlib.import_module(f"zraft.client.{name}")
if LIBRARY == "gevent":
    importlib.import_module("gevent.monkey").patch_all()
else:
    importlib.import_module("eventlet").monkey_patch()

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from zraft import Client, Unavailable
from zraft.system.descriptors import Bell
from zraft.wire import waiting

WORKERS = 20
ticks = 0


def tick() -> None:
    global ticks  # noqa: PLW0603
    while True:
        time.sleep(0.005)
        ticks += 1


def work(client: Client, number: int) -> None:
    key = f"green/{number}"
    with client.kv.watch(key) as changes:
        client.kv.put(key, b"1")
        assert next(changes).entry.value == client.kv.get(key) == b"1"
    with client.lock("green-lock"):
        count = int(client.kv.get("green/count"))
        time.sleep(0.001)
        client.kv.put("green/count", b"%d" % (count + 1))


def with_a_cluster() -> None:
    with Client(CONFIG, timeout_s=20) as client, ThreadPoolExecutor(WORKERS) as pool:
        client.kv.put("green/count", b"0")
        list(pool.map(work, [client] * WORKERS, range(WORKERS)))
        assert client.kv.get("green/count") == b"%d" % WORKERS
        assert all(client.status().values()) and client.members.list().members and client.history.events()


def others_run_during(call) -> None:
    """Each of these calls waits 0.4 s in vain. Two ticks would fit between its waits for ZeroMQ, ten do not."""
    before = ticks
    try:
        assert not any((call() or {}).values())
    except Unavailable as error:
        print(error)
    assert ticks - before >= 10, f"{ticks - before} ticks during {call}"


def without_a_cluster() -> None:
    config = importlib.import_module("zraft.config")
    node = config.Node("n1", *(f"ipc://{os.path.dirname(CONFIG)}/nobody.{end}" for end in "pce"))
    with Client(config.Config(nodes=(node,)), timeout_s=0.4) as client:
        changes = client.watcher.watch(b"a", b"b", 1, previous=False)
        for call in (client.status, client.history.events, lambda: client.kv.get("a"), lambda: changes.take(0.4)):
            others_run_during(call)


def with_a_bell() -> None:
    bell = Bell()
    for rings in (256, 100_000):  # As much as one read takes, and more than a pipe holds.
        for _ in range(rings):
            bell.ring()
        before = ticks
        while ticks < before + 2:  # A source that is always ready.
            assert waiting.readable([bell.fileno()], None)
        bell.clear()
        assert not waiting.readable([bell.fileno()], 0)


def with_a_fork() -> None:
    """Fork while a greenlet waits. Its copy in the child must not go on."""
    bell, woken = Bell(), []
    waiter = threading.Thread(target=lambda: woken.append(waiting.readable([bell.fileno()], None)), daemon=True)
    waiter.start()
    if not (child := os.fork()):
        bell.ring()
        time.sleep(0.1)
        os._exit(len(woken))
    assert os.waitpid(child, 0)[1] == 0
    waiter.join()


threading.Thread(target=tick, daemon=True).start()
with_a_cluster()
without_a_cluster()
with_a_bell()
with_a_fork()
