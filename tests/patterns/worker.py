"""A program that uses all patterns at once, and appends what it does to a file:  worker.py FILE."""

import os
import signal
import sys
import threading
import time
from contextlib import suppress

from zraft import Client, Unavailable, ZraftError

LOG = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND)
ending = threading.Event()


def say(*words):
    os.write(LOG, f"{time.monotonic()} {os.getpid()} {' '.join(map(str, words))}\n".encode())


def hold_slot():
    with client.semaphore("slots", 2, ttl_s=4) as held:
        say("takes", held.slot)
        held.lost.wait(0.1)
        say("gives", held.slot)


def work_once():
    name = f"work/{int(time.monotonic() * 2)}"
    with client.once(name, ttl_s=4) as first:
        ending.wait(0.2)
    say("succeeds" if first else "skips", name)


def increment():
    say("asks")
    try:
        say("counts", client.kv.increment("counter"))
    except Unavailable:
        say("refused")
    ending.wait(0.02)


def repeat(work):
    while not ending.is_set():
        with suppress(ZraftError):  # The file shows what has not ended well.
            work()


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
client = Client()
client.singleton("job", lambda: say("takes", "job"), lambda: say("gives", "job"), ttl_s=5, grace_s=0.3)
threads = [threading.Thread(target=repeat, args=(each,)) for each in (hold_slot, work_once, increment)]
try:
    for each in threads:
        each.start()
    while True:
        time.sleep(0.2)
finally:
    ending.set()
