"""Whole programs: calls during interpreter shutdown, and warnings without any logging configuration."""

import subprocess
import sys

import pytest

from tests.support.awaiting import PATIENCE_S

pytestmark = pytest.mark.processes
PROGRAM = """
import zraft

class Late:
    def __init__(self):
        self.client = client = zraft.Client(timeout_s=600)
        self.made = {made}
        self.error = zraft.ZraftError

    def __del__(self):
        client, made = self.client, self.made
        try:
            {call}
        except self.error as error:
            print(type(error).__name__)
        else:
            print("returned")

late = Late()
"""
LOCK = "client.lock('job').__enter__()"


def run(program):
    return subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=PATIENCE_S, check=True
    )


@pytest.mark.parametrize(
    ("made", "call", "outcomes"),
    [
        (LOCK, "made.release()", "Unavailable"),
        (LOCK, "made.__exit__(None, None, None)", "returned"),
        (LOCK, "made.lost.wait()", "returned"),
        (LOCK, "made.wait_lost()", "OutcomeUnknown"),
        (LOCK, "client.close()", "returned"),
        (LOCK, "client.lock('job').acquire()", "Unavailable"),
        ("client.semaphore('job', 2).__enter__()", "made.release()", "Unavailable"),
        ("client.once('job'); self.made.__enter__()", "made.__exit__(None, None, None)", "returned LockLost"),
        ("client.lease()", "made.revoke()", "Unavailable"),
        ("client.singleton('job')", "made.close()", "returned"),
        ("client.kv.watch('key')", "next(made, None)", "returned"),
        ("None", "client.kv.submit_put('key', b'').result()", "Unavailable"),
        ("client.kv.get('key')", "client.kv.put('key', b'')", "returned Unavailable"),
        ("client.kv.submit_put('key', b'')", "made.result()", "returned OutcomeUnknown"),
    ],
)
def test_call_during_interpreter_shutdown_does_not_hang(zraft_config, made, call, outcomes):
    """Where two outcomes are right, it depends on the moment at which Python has stopped the client's thread."""
    done = run(PROGRAM.format(made=made, call=call))
    assert done.stdout.strip() in outcomes.split(), done.stderr
    assert "Traceback" not in done.stderr


def test_warning_of_a_blocked_lock_needs_no_logging_configuration(zraft_client):
    assert zraft_client.lock("orders/7").acquire()
    assert "waits for the key orders/7" in run("import zraft; zraft.Client().lock('orders').acquire(0)").stderr
