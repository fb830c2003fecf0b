"""The rollout of a power-off hook powers no host off, although the service takes longer to stop than the hook waits."""

import os
import signal

import pytest

from tests.compatibility.released_versions import V0_19, unpack
from tests.promises.promises_pair_hosts import HOSTS, PairHosts, pair_hosts
from tests.support.awaiting import eventually
from tests.support.sandbox import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

STOP_S = 4
HOOK = ("--power-off-script", 'echo "off $ZRAFT_TARGET" >> record')


def holder_last(hosts: PairHosts) -> list[str]:
    """Put the standbys first, so that the next leader has the hook while the holder does not."""
    holder = hosts.holder()
    return sorted(HOSTS, key=lambda host: host == holder)


def stall_and_take_back(hosts: PairHosts, holder: str) -> None:
    """Freeze the holder's node until the service has moved.

    A node that shuts down may still answer the next leader, which then waits longer anyway. This one is surely silent.
    """
    before = len(hosts.events())
    hosts.on(holder, "cluster", "pause", holder)
    eventually("the service moves", lambda: len(hosts.events()) >= before + 2)
    assert hosts.events()[before] == f"stop {holder}"
    hosts.on(holder, "cluster", "resume", holder)
    hosts.holder()
    hosts.on(holder, "leader", "--transfer", holder)
    eventually("the service is back", lambda: hosts.holder() == holder)


def check_that_only_a_frozen_host_is_powered_off(hosts: PairHosts) -> None:
    """Check the record so far. Then freeze the holder, to show that the hook was in force."""
    holder = hosts.holder()
    before = hosts.events()
    started = [each.removeprefix("start ") for each in before[::2]]
    assert len(started) > 1
    assert before == [f"{event} {host}" for host in started for event in ("start", "stop")][:-1]

    for pid in hosts.processes(holder):
        os.kill(pid, signal.SIGSTOP)
    eventually("the hook runs", lambda: hosts.events() != before)
    assert hosts.events()[len(before)] == f"off {holder}"


def test_hook_is_added_host_by_host() -> None:
    with pair_hosts() as hosts:
        hosts.start(STOP_S)
        for host in holder_last(hosts):
            hosts.on(host, "job", "set", *HOOK)
            hosts.holder()
        check_that_only_a_frozen_host_is_powered_off(hosts)


def test_hosts_of_0_19_are_upgraded_and_get_the_hook_one_by_one() -> None:
    """At the end, a holder that has the hook shuts down too."""
    with pair_hosts() as hosts:
        hosts.code = dict.fromkeys(HOSTS, unpack(V0_19, hosts.cluster.place / "code"))
        hosts.start(STOP_S)
        for host in holder_last(hosts):
            if host == hosts.holder():
                stall_and_take_back(hosts, host)
            hosts.on(host, "cluster", "down")
            hosts.code[host] = ROOT
            hosts.on(host, "cluster", "up", "--detach", *HOOK)
            hosts.holder()
        holder = hosts.holder()
        hosts.on(holder, "cluster", "down")
        hosts.on(holder, "cluster", "up", "--detach")
        check_that_only_a_frozen_host_is_powered_off(hosts)
