"""The import paths, the names and the pickles of zraft 0.11, whose `client/` had no folders."""

import pickle
import pkgutil
import subprocess
import sys

import pytest

from tests.compatibility.released_versions import V0_11, unpack
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import clean_environment
from zraft import config
from zraft.client.history import Candidacy, ElectionRecord, LeaderPeriod
from zraft.machines.machine import ScheduledCommand

MOVED = {
    "caller:Caller": "calls.caller:Caller",
    "connection:Connection": "transport.connection:Connection",
    "elections:Election": "observe.elections:ElectionRecord",
    "eventlog:Records": "observe.eventlog:Records",
    "future:QuickFuture": "calls.future:QuickFuture",
    "history:Election": "observe.elections:ElectionRecord",
    "keepalive:LeaseKeeper": "transport.keepalive:LeaseKeeper",
    "load:Speed": "admin.load:Speed",
    "locks:Place": "locks:QueueEntry",
    "locks:Turn": "locks:Waiter",
    "session:Call": "calls.call:Call",
    "watcher:Watcher": "watching.watcher:Watcher",
}
PICKLING = """
import pickle, sys, zraft
from zraft import config
from zraft.client.history import Candidacy, Election, LeaderPeriod
from zraft.machines.machine import Errand

assert zraft.__version__ == "0.11.0"
client = zraft.Client(sys.argv[1], timeout_s=30)
named = zraft.Client(config.load(None, env={"ZRAFT_DISCOVERY_DNS": "localhost", "ZRAFT_DISCOVERY_PORT": sys.argv[2]}))
values = Election(3, "n1", (Candidacy("n1", "won"),)), LeaderPeriod(3, "n1", 1, 2, "crashed"), Errand(5, b"a")
pickle.dump((client, client.history, zraft.DistDict(client), named, values), sys.stdout.buffer)
"""


@pytest.mark.parametrize(("released", "present"), MOVED.items())
def test_released_path_names_the_same_class(released, present):
    assert pkgutil.resolve_name(f"zraft.client.{released}") is pkgutil.resolve_name(f"zraft.client.{present}")


@pytest.mark.processes
def test_pickles_of_the_last_release_load_and_work(zraft_config, tmp_path):
    code = unpack(V0_11, tmp_path / "released", runs_commands=False)
    command = [sys.executable, "-c", PICKLING, zraft_config, str(free_ports_in_a_row(3))]
    pickled = subprocess.check_output(command, cwd=tmp_path, env=clean_environment() | {"PYTHONPATH": str(code)})
    client, history, shared, named, values = pickle.loads(pickled)
    with client, named:
        shared["a"] = 1
        assert dict(shared) == {"a": 1} and history is client.history
    resolver = named._caller._given.resolver
    resolver.stop()  # Only now: an open client keeps the lookups running.
    assert resolver.name == "localhost"
    election = ElectionRecord(3, "n1", (Candidacy("n1", "won"),))
    assert values == (election, LeaderPeriod(3, "n1", 1, 2, "crashed"), ScheduledCommand(5, b"a"))


@pytest.mark.processes
def test_released_members_work(zraft_client, zraft_config):
    lock, election, semaphore = zraft_client.lock("l"), zraft_client.election("e"), zraft_client.semaphore("s", 1)
    assert lock.acquire() and election.campaign(b"me") and semaphore.acquire()
    for held in (lock, election):
        assert held.turn.token == held.token
        held.end(turn=held.turn)
        assert held.turn is None
    semaphore.give(semaphore.present)
    assert zraft_client.lock("l").acquire(0) and zraft_client.semaphore("s", 1).acquire(0)
    settings = config.load(zraft_config)
    assert (settings.founders, settings.spans_machines) == ((settings.nodes[0].id,), False)
