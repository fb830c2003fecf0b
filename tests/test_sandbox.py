"""The clean-up of all rigs with real processes."""

import subprocess

from tests.awaiting import alive
from tests.sandbox import clean_environment, sandbox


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
