"""A client in a program that handles signals, is stopped, or simply ends."""

import os
import signal

import pytest

from tests.coordination.programs import run, start
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from zraft import Client

pytestmark = pytest.mark.processes


def test_handler_makes_calls_wherever_it_interrupts(app: Cluster, client: Client) -> None:
    program = """
        import random

        client, handled, own = Client(CONFIG, timeout_s=30), 0, 0

        def handle(*_):
            global handled
            client.kv.put("handler", b"") if handled % 2 else client.kv.submit_put("handler", b"").result()
            handled += 1
            if handled < 400:
                signal.setitimer(signal.ITIMER_REAL, random.uniform(0.00001, 0.002))

        signal.signal(signal.SIGALRM, handle)
        signal.setitimer(signal.ITIMER_REAL, 0.001)
        while handled < 400:
            with client.lock("job"):
                client.kv.put("main", b"")
                client.kv.submit_put("main", b"").result()
            own += 2
        print(own)
    """
    own = int(run(app, program))
    assert (client.kv.entry("handler").version, client.kv.entry("main").version) == (400, own)


def test_handler_makes_a_call_while_the_condition_of_a_future_is_held(app: Cluster, client: Client) -> None:
    """For a moment, each `result` holds it."""
    program = """
        client = Client(CONFIG, timeout_s=30)
        signal.signal(signal.SIGUSR1, lambda *_: print(client.kv.get("a")))
        put = client.kv.submit_put("a", b"1")
        with put._condition:
            client.kv.put("b", b"")
            signal.raise_signal(signal.SIGUSR1)
        assert put.result()
    """
    assert run(app, program) == "b'1'\n"


@pytest.mark.parametrize("where", ["client.kv.get('a')", "next(changes, None)", "lock.lost.wait()"])
def test_handler_releases_and_closes(app: Cluster, client: Client, where: str) -> None:
    program = f"""
        client = Client(CONFIG, timeout_s=30)
        lock, other, changes = client.lock("job", 600), client.lock("other", 600), client.kv.watch("a")

        def stop(*_):
            client.kv.put("goodbye", b"")
            lock.release()
            client.close()
            sys.exit(0)

        signal.signal(signal.SIGTERM, stop)
        print(lock.acquire() and other.acquire(), flush=True)
        while True:
            {where}
    """
    with start(app, program) as running:
        assert running.stdout.readline() == "True\n"
        running.terminate()
        assert running.communicate(timeout=PATIENCE_S) == ("", "") and running.returncode == 0
    assert [entry.key for entry in client.kv.list()] == [b"goodbye"]


@pytest.mark.parametrize("wait", ["{}.acquire()", "asyncio.run(Async{}.acquire())"], ids=["blocking", "asyncio"])
def test_program_that_is_interrupted_and_closes_nothing_leaves_the_line(app, client: Client, wait: str) -> None:
    program = "import asyncio\n" + wait.format("Client(CONFIG).lock('job', 600)")
    with client.lock("job"), start(app, program) as running:
        eventually("it waits", lambda: len(client.kv.list("job/")) == 2)
        running.send_signal(signal.SIGINT)
        assert running.communicate(timeout=PATIENCE_S)[1].endswith("KeyboardInterrupt\n")
        assert len(client.kv.list("job/")) == 1


def test_signal_that_does_not_wake_the_main_thread_is_handled(app: Cluster, client: Client) -> None:
    program = """
        with Client(CONFIG) as client, client.lock("job") as lock, client.kv.watch("a") as changes:
            for wait in (client.lock("job").acquire, changes.__next__, lock.lost.wait):
                threading.Timer(0.2, lambda: signal.raise_signal(signal.SIGINT)).start()
                raises(KeyboardInterrupt, wait)
    """
    run(app, program)


def test_holder_that_stood_still_knows_at_once(app: Cluster, client: Client) -> None:
    """No other thread runs before it asks. The loss is logged only in a program that has set up logging."""
    program = """
        import logging
        client = Client(CONFIG, timeout_s=30)
        lock, quiet = client.lock("job", 2), client.lease(5)
        assert lock.acquire()
        client.leases.end(quiet.number)
        sys.setswitchinterval(10)
        signal.raise_signal(signal.SIGSTOP)
        print(lock.lost.is_set())
        assert quiet.lost.wait()
        logging.basicConfig(stream=sys.stdout, format="%(levelname)s %(name)s %(message)s")
        with client.lock("other") as other:
            client.kv.delete(other.holder.key)
            assert other.lost.wait()
    """
    with start(app, program) as running:
        assert os.WIFSTOPPED(os.waitpid(running.pid, os.WUNTRACED)[1])
        with client.lock("job"):
            running.send_signal(signal.SIGCONT)
            output, errors = running.communicate(timeout=PATIENCE_S)
    assert (output, errors) == ("True\nWARNING zraft.client lock other is lost: it was ended elsewhere\n", "")
