"""A client in a program that forks: by itself, with multiprocessing, or in gunicorn."""

import json
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.coordination.programs import run
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from zraft import Client

pytestmark = pytest.mark.processes
GEVENT = "from gevent import monkey; monkey.patch_all()\n"


@pytest.mark.parametrize("first", ["", GEVENT], ids=["threads", "gevent"])
def test_child_has_nothing_of_its_parent_and_harms_nothing(app: Cluster, client: Client, first: str) -> None:
    program = """
        client = Client(CONFIG, timeout_s=30)
        kv, leases = client.kv, client.leases
        lock, unused, election = client.lock("job", 600), client.lock("other"), client.election("boss", 600)
        lease, changes = client.lease(600), kv.watch("a")
        assert election.campaign(b"parent")

        def child():
            assert lock.lost.is_set() and lease.lost.wait() and election.lost.is_set() and not unused.lost.is_set()
            assert "before a fork" in raises(Unavailable, next, changes) and raises(Unavailable, changes.progress)
            assert not election.proclaim(b"child") and election.leader() == b"parent"
            lock.__exit__(None, None, None), election.resign(), lease.revoke(), changes.close()
            assert not lock.acquire(0.2) and len(leases.numbers()) == 3
            with unused, kv.watch("b") as own:
                kv.put("b", b"1")
                assert next(own).entry.value == b"1" and not unused.lost.is_set()
                in_child(lambda: kv.put("a", b"grandchild"))
            assert unused.acquire(0)
            client.close()
            assert "closed" in raises(Unavailable, kv.get, "a")

        with lock:
            in_child(child)
            assert next(changes).entry.value == b"grandchild"
            assert not (lock.lost.is_set() or lease.lost.is_set()) and election.proclaim(b"still")
            assert [entry.key[:4] for entry in kv.list(limit=4) if entry.lease] == [b"boss", b"job/"] and not kv.list("other")
        lease.revoke()
        client.close()
        in_child(lambda: raises(Unavailable, kv.get, "a"))
    """
    run(app, program, first=first)


@pytest.mark.parametrize("first", ["", GEVENT], ids=["threads", "gevent"])
def test_fork_amid_calls_applies_each_once(app: Cluster, client: Client, first: str) -> None:
    """Each process has a session of its own. The parent's calls are answered there, and fail in the child."""
    program = """
        with Client(CONFIG, timeout_s=30) as client, client.lock("job"), client.kv.watch("parent") as changes:
            for _ in range(5):
                puts = [client.kv.submit_put("parent", b"") for _ in range(2_000)]

                def child():
                    assert puts[-1].done() or "before a fork" in raises(OutcomeUnknown, puts[-1].result)
                    for _ in range(20):
                        client.kv.put("child", b"")

                in_child(child)
                assert [next(changes).entry.mod_revision for _ in puts] == [put.result() for put in puts]
    """
    run(app, program, first=first)
    assert (client.kv.entry("parent").version, client.kv.entry("child").version) == (10_000, 100)


@pytest.mark.parametrize("first", ["", GEVENT], ids=["threads", "gevent"])
def test_daemon_does_not_keep_the_lock_of_its_parent(app: Cluster, client: Client, first: str) -> None:
    """It closes all descriptors, as daemons do, and gets their numbers again."""
    program = """
        client = Client(CONFIG, timeout_s=30)
        lock, changes = client.lock("job", 2), client.kv.watch("a")
        assert lock.acquire()
        if os.fork():
            os._exit(0)
        if "gevent" not in sys.modules:
            os.closerange(3, 1024)
        files = [open(os.devnull) for _ in range(30)]
        assert lock.lost.is_set() and lock.acquire(30)
        client.close()
        del client, lock, changes
        import gc; gc.collect()
        print(len([os.fstat(file.fileno()) for file in files]))
    """
    assert run(app, program, first=first) == "30\n"


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_processes_of_multiprocessing_count_under_a_lock(app: Cluster, client: Client, method: str) -> None:
    program = f"""
        import multiprocessing

        from zraft import DistDict

        def count(client, data, missing):
            assert missing is DistDict.MISSING
            with client:
                for _ in range(10):
                    with client.lock("counter"):
                        data["n"] += 1

        if __name__ == "__main__":
            with Client(CONFIG, timeout_s=30) as client:
                client.kv.put("n", b"0")
                os.chdir("/")
                context = multiprocessing.get_context("{method}")
                workers = [context.Process(target=count, args=(client, DistDict(client, encoding="json"), DistDict.MISSING)) for _ in range(3)]
                [each.start() for each in workers], [each.join() for each in workers]
                print([each.exitcode for each in workers], client.kv.get("n"))
    """
    assert run(app, program) == "[0, 0, 0] b'30'\n"


APPLICATION = """
import json, os
from zraft import Client

client = Client(".zraft/cluster.yaml", timeout_s=30)
client.kv.compare_and_set("n", None, b"0")
shared = client.lock("counter")

def application(environment, start_response):
    if environment["PATH_INFO"] == "/wait":
        with client.kv.watch("go", initial=True) as changes:
            client.kv.put("waits", b"")
            next(changes)
    with shared if environment["PATH_INFO"] == "/shared" else client.lock("counter"):
        number = int(client.kv.get("n")) + 1
        client.kv.put("n", b"%d" % number)
    start_response("200 OK", [])
    return [json.dumps(number).encode()]
"""


@pytest.mark.parametrize(
    "options", ["--preload --workers 3", "--worker-class gevent", "--preload --worker-class gevent"]
)
def test_gunicorn_serves_while_a_request_waits(app: Cluster, client: Client, options: str) -> None:
    (app.place / "site_of_a_user.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(8) as threads:
        command = [sys.executable, "-m", "gunicorn", "--bind", f"fd://{listener.fileno()}", *options.split()]
        server = subprocess.Popen(
            [*command, "--graceful-timeout", "5", "site_of_a_user:application"],
            cwd=app.place,
            env=app.environment | {"HOME": str(app.place)},
            pass_fds=[listener.fileno()],
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def get(path: str) -> int:
            with opener.open(f"http://127.0.0.1:{listener.getsockname()[1]}/{path}", timeout=PATIENCE_S) as answer:
                return json.load(answer)

        try:
            waiting = threads.submit(get, "wait")
            eventually("a request waits", lambda: client.kv.get("waits") is not None or waiting.done())
            assert sorted(threads.map(get, ["shared", "own"] * 15)) == list(range(1, 31))
            client.kv.put("go", b"")
            assert waiting.result() == 31
        finally:
            server.terminate()
            assert server.wait(PATIENCE_S) == 0
