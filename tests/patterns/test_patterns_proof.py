"""With `fast_handover`, a singleton passes on at once if the kernel proves the end of its process, and only then."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest
from msgspec.structs import replace

from tests.patterns.jobs import in_line
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.client.lock_holders import own_note, read_note
from zraft.client.patterns import witness
from zraft.client.patterns.reaper import Reaper
from zraft.system import procfs
from zraft.system.identity import Identity, own_identity

pytestmark = [pytest.mark.processes, pytest.mark.skipif(own_identity() is None, reason="needs /proc")]
PROGRAM = """
import ctypes, os, sys, threading
options = {"fast_handover": True}
exec(sys.argv[1])
import zraft
started = threading.Event()
zraft.Client().singleton("job", started.set, ttl_s=600, **options)
for line in sys.stdin:
    started.wait()
    exec(line)
    print("done", flush=True)
"""


@pytest.fixture
def start(zraft_client):
    def end(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def started(before="", prefix=()):
        count, command = len(zraft_client.locks("job")), [*prefix, sys.executable, "-c", PROGRAM, before]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        stack.callback(end, process := stack.enter_context(subprocess.Popen(command, process_group=0, **pipes)))
        process.key = in_line(zraft_client, count + 1)[-1].key
        process.note = read_note(zraft_client.kv.get(process.key))
        stack.callback(witness.remove, process.note.witness)
        return process

    with ExitStack() as stack:
        yield started


def tell(holder, code="pass"):
    print(code, file=holder.stdin, flush=True)
    assert holder.stdout.readline() == "done\n"


def killed(process):
    process.kill()
    process.wait(PATIENCE_S)
    return process


def keeps_its_key(client, start, holder):
    """Return whether a standby leaves the holder's key, while it removes that of an ended process behind it."""
    ended = killed(start())
    with client.singleton("job"):
        eventually("the standby has judged the queue", lambda: client.kv.get(ended.key) is None)
        return client.kv.get(holder.key) is not None


@pytest.mark.parametrize(("number", "has_pidfd"), [(signal.SIGKILL, True), (signal.SIGTERM, False)])
def test_standby_takes_over_from_a_zombie(zraft_client, start, number, has_pidfd, monkeypatch):
    if not has_pidfd:
        monkeypatch.setattr(Identity, "open", lambda _: None)
    tell(holder := start("os.system('true')"))
    with zraft_client.singleton("job") as job:
        eventually("the standby waits", lambda: job.was_standby)
        holder.send_signal(number)
        eventually("the failover", lambda: job.is_active)


def test_restarted_server_removes_all_its_former_workers(zraft_client, start):
    workers = [start(), start(), start()]
    for each in reversed(workers):
        killed(each)
    with zraft_client.singleton("job") as job:
        eventually("the failover", lambda: job.is_active)
    eventually("no witness is left", lambda: not any(witness.exists(each.note.witness) for each in workers))


def test_standby_behind_another_host_removes_only_the_holder(zraft_client, start):
    holder = start()
    with zraft_client.lease(600) as lease:
        zraft_client.kv.put(remote := b"job/%x" % lease.number, own_note("singleton"), lease=lease)
        with zraft_client.singleton("job") as job:
            eventually("the standby waits", lambda: job.was_standby)
            holder.kill()
            assert in_line(zraft_client, 2)[0].key == remote and not job.is_active


def test_holder_without_fast_handover_keeps_its_ttl(zraft_client, start):
    tell(holder := start("options = {}"))
    assert keeps_its_key(zraft_client, start, killed(holder))


def test_stopped_holder_has_not_ended(zraft_client, start):
    (holder := start()).send_signal(signal.SIGSTOP)
    assert keeps_its_key(zraft_client, start, holder)


def test_zombie_with_threads_has_not_ended(zraft_client, start):
    print("ctypes.CDLL(None).pthread_exit(None)", file=(holder := start()).stdin, flush=True)
    eventually("the main thread has ended", lambda: procfs.stat_fields(holder.pid)[0] == b"Z")
    assert keeps_its_key(zraft_client, start, holder)


@pytest.mark.parametrize("options", ["-Urpf --mount-proc", "-Urpf", "-UrTf --boottime=999"])
def test_holder_in_another_namespace_is_not_judged(zraft_client, start, options):
    prefix = ["unshare", *options.split()]
    if not shutil.which("unshare") or subprocess.run([*prefix, "true"], check=False).returncode:
        pytest.skip("needs namespaces")
    assert keeps_its_key(zraft_client, start, start(prefix=prefix))


def test_holder_on_a_clone_of_this_host_is_not_judged(zraft_client, start):
    witness.remove((holder := killed(start())).note.witness)  # A clone has the boot id, but neither pid nor witness.
    assert keeps_its_key(zraft_client, start, holder)


def test_later_key_of_the_same_name_stays(zraft_client, start):
    entry = zraft_client.kv.entry((holder := killed(start())).key)
    zraft_client.kv.delete(holder.key)
    zraft_client.kv.put(holder.key, "later")
    Reaper(zraft_client.kv, own_identity(), [entry])
    eventually("the reaper is done", lambda: not witness.exists(holder.note.witness))
    assert zraft_client.kv.get(holder.key) == b"later"


def test_reused_pid_is_proof_and_a_hidden_process_is_not(monkeypatch):
    def hidden(pid):
        raise FileNotFoundError

    own = own_identity()
    assert replace(own, started=own.started - 1).has_ended() and not own.has_ended()
    monkeypatch.setattr(procfs, "stat_fields", hidden)
    assert not own.has_ended()
