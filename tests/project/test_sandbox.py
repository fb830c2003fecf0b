"""The clean-up of all rigs with real processes."""

import subprocess

import psutil

from tests.support.awaiting import alive
from tests.support.sandbox import clean_environment, processes_of, sandbox


def detached(place):
    """Start a process that is no child of this one, and that keeps creating files."""
    line = "(for n in $(seq 3000); do : > $n; sleep 0.01; done) > out 2>&1 & echo $!"
    return int(subprocess.check_output(["sh", "-c", line], cwd=place, env=clean_environment(place)))


def test_sandbox_kills_its_own_detached_processes_and_no_others():
    with sandbox("zs") as outer:
        other = detached(outer)
        with sandbox("zs") as place:
            (place / "host").mkdir()
            own = detached(place), detached(place / "host")
            assert all(map(alive, own))
        assert not any(map(alive, own)) and not place.exists()
        assert alive(other)


def test_scan_finds_a_process_that_started_after_the_listing(monkeypatch):
    """As the guard that a node starts just before it exits."""
    with sandbox("zs") as place:
        listings, pids = [psutil.pids()], psutil.pids
        late = detached(place)
        monkeypatch.setattr(psutil, "pids", lambda: listings.pop() if listings else pids())
        assert late in processes_of(place)
