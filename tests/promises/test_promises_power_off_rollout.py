"""The rollout of a power-off hook powers no host off, although the service takes longer to stop than the hook waits."""

import os
import signal

import pytest

from tests.promises.promises_pair_hosts import HOSTS, pair_hosts
from tests.support.awaiting import eventually

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

STOP_S = 4
HOOK = ("--power-off-script", 'echo "off $ZRAFT_TARGET" >> record')


def test_hook_is_added_host_by_host() -> None:
    """The standbys come first, so that the next leader has the hook while the holder does not."""
    with pair_hosts() as hosts:
        hosts.start(STOP_S)
        holder = hosts.holder()
        for host in sorted(HOSTS, key=lambda host: host == holder):
            hosts.on(host, "job", "set", *HOOK)
            hosts.holder()
        holder = hosts.holder()
        hosts.check_that_starts_and_stops_alternate()

        before = hosts.events()
        for pid in hosts.processes(holder):  # A frozen holder shows that the hook was in force.
            os.kill(pid, signal.SIGSTOP)
        eventually("the hook runs", lambda: hosts.events() != before)
        assert hosts.events()[len(before)] == f"off {holder}"
