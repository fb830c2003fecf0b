"""With ``sigterm: main``, a process gets the stop signal only once its parent has exited. With a real guard and keeper."""

import os
import signal
import sys
import time

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.hooks_rig import await_gone
from tests.hooks.scheduler_rig import scheduler
from tests.support.awaiting import alive
from zraft.config.job.definition import Mode
from zraft.floating_ip.command_line import Call
from zraft.hooks.programs import Program, RunContext, run_order
from zraft.system.process_tree import SignalTo

pytestmark = pytest.mark.processes
LONG_MS = 600_000
FAMILY = """
import os, signal, sys, time

def say(text):
    os.write(1, f"{text}\\n".encode())

if sys.argv[1] == "daemon":
    if os.fork():
        os._exit(0)
    os.setsid()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGQUIT, signal.SIGUSR1})
for name in ("main", "child", "grandchild"):
    if name == "grandchild" or os.fork():
        break
say(f"{name} is {os.getpid()}")
while (number := signal.sigwait({signal.SIGTERM, signal.SIGQUIT, signal.SIGUSR1})) != signal.SIGUSR1:
    say(f"{name} got {number}")
"""
"""Three generations, each of which reports its stop signals, and exits at SIGUSR1."""
FORKS_FOR_EVER = """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
print("ready", flush=True)
for _ in range(2_000):
    if os.fork():
        os._exit(0)
    os.setsid()
    time.sleep(0.01)
"""


def order(*words, place="plain", grace_ms=LONG_MS, stop_grace_ms=0, **changed):
    """Return a node's order for a leader hook, which runs alone, behind a holder, or starts a holder by itself."""
    addresses = Call(("10.0.0.9/24",), words, program=HOLDER) if place == "holder" else None
    argv = words if place == "plain" else (*HOLDER, *words)
    program = Program(argv, **{"addresses": addresses, "signal_to": SignalTo.MAIN, **changed})
    limits = {"grace_ms": grace_ms, "stop_grace_ms": stop_grace_ms}
    settings = scheduler({"leader": program}, base_env={"PATH": os.environ["PATH"]}, cwd="/", **limits).settings
    return run_order(settings, "leader", 1, RunContext("leader", "follower", 1, "election", "n1", None, 1))


def start_family(guard, kind="service", **changed):
    """Return the pids of the three generations."""
    mode = Mode.SERVICE if kind == "service" else Mode.ONESHOT
    guard.process.tell(order(sys.executable, "-S", "-c", FAMILY, kind, mode=mode, **changed))
    pids = {}
    while len(pids) < 3:
        lines = guard.until_lines(1, len(guard.lines(1)) + 1)
        pids = {words[0]: int(words[2]) for words in map(str.split, lines) if words[1] == "is"}
    return pids


def signals_after_a_while(guard):
    guard.never("ended", 0.4)
    return [line for line in guard.lines(1) if " got " in line]


@pytest.mark.parametrize("stop_signal", [signal.SIGTERM, signal.SIGQUIT])
@pytest.mark.parametrize(
    ("place", "kind"),
    [("plain", "service"), ("plain", "daemon"), ("holder", "service"), ("holder", "daemon"), ("by hand", "service")],
)
def test_each_generation_gets_one_signal_after_the_exit_of_its_parent(guard, place, kind, stop_signal):
    """Celery lost its task in caktus/margarita#126, and workers were left running in yandex/mastermind#75."""
    pids = start_family(guard, kind, place=place, stop_signal=stop_signal.value)
    guard.end()
    expected = []
    for name in ("main", "child", "grandchild"):
        expected.append(f"{name} got {stop_signal.value}")
        guard.until("output", line=expected[-1])
        assert signals_after_a_while(guard) == expected
        os.kill(pids[name], signal.SIGUSR1)
    guard.until("ended", seq=1)


@pytest.mark.parametrize("place", ["plain", "holder", "by hand"])
def test_default_spares_the_children_of_a_program(guard, place):
    pids = start_family(guard, place=place, signal_to=SignalTo.GROUP, grace_ms=100, stop_grace_ms=LONG_MS)
    guard.process.tell({"kind": "finish", "seq": 1, "grace_ms": LONG_MS})
    guard.until("output", line="main got 15")
    assert signals_after_a_while(guard) == ["main got 15"]
    os.kill(pids["main"], signal.SIGUSR1)
    guard.until("output", line="child got 15")
    guard.end()
    guard.until("ended", seq=1)


def test_all_reaches_each_generation_at_once(guard):
    pids = start_family(guard, signal_to=SignalTo.ALL)
    guard.end()
    guard.until_lines(1, 6)
    for pid in pids.values():
        os.kill(pid, signal.SIGUSR1)
    assert sorted(guard.lines(1)[3:]) == ["child got 15", "grandchild got 15", "main got 15"]


def test_orphan_gets_the_signal_while_the_main_process_still_runs(guard):
    """No SIGCHLD tells the keeper of this orphan, since its parent was not the keeper's child."""
    pids = start_family(guard)
    guard.end()
    guard.until("output", line="main got 15")
    os.kill(pids["child"], signal.SIGUSR1)
    guard.until("output", line="grandchild got 15")
    assert signals_after_a_while(guard) == ["main got 15", "grandchild got 15"]
    for name in ("main", "grandchild"):
        os.kill(pids[name], signal.SIGUSR1)


def test_fault_during_a_planned_stop_sends_no_second_signal(guard):
    """A second signal makes a worker drop its task, as in oxpull/django-ox#46."""
    pids = start_family(guard, grace_ms=500)
    guard.process.tell({"kind": "finish", "seq": 1, "grace_ms": LONG_MS})
    guard.until("output", line="main got 15")
    guard.end()
    guard.until("ended", seq=1, cut_short=True)
    assert [line for line in guard.lines(1) if " got " in line] == ["main got 15"]
    assert not any(map(alive, pids.values()))


@pytest.mark.parametrize("place", ["holder", "by hand"])
def test_holder_gives_the_command_its_stop_grace(guard, place):
    pids = start_family(guard, place=place, grace_ms=100, stop_grace_ms=LONG_MS)
    guard.process.tell({"kind": "finish", "seq": 1, "grace_ms": LONG_MS})
    guard.until("output", line="main got 15")
    guard.never("ended", 1)
    assert all(map(alive, pids.values()))
    guard.end()
    guard.until("ended", seq=1)


@pytest.mark.parametrize("place", ["plain", "holder", "by hand"])
def test_sigkill_reaches_processes_that_got_no_stop_signal(guard, place):
    """Such processes outlived their service in systemd/systemd#14566 and ddollar/foreman#658."""
    pids = start_family(guard, place=place, grace_ms=300)
    guard.end()
    guard.until("ended", seq=1)
    for pid in pids.values():
        await_gone(pid, 1)


@pytest.mark.parametrize("signal_to", [SignalTo.MAIN, SignalTo.ALL])
def test_job_that_keeps_forking_is_gone_at_the_deadline(guard, signal_to):
    guard.process.tell(order(sys.executable, "-S", "-c", FORKS_FOR_EVER, grace_ms=500, signal_to=signal_to))
    guard.until("output", line="ready")
    began = time.monotonic()
    guard.end()
    guard.until("ended", seq=1, reason="end")
    assert 0.5 <= time.monotonic() - began < 10  # By itself, the job would go on for 20 s.
    assert guard.family() == []
