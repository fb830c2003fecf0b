"""`job history` tells the truth about a bad night: a probe measures each outage, also beside a wrong clock.

With ``-s``, a test prints the messages of ``status --watch``, the table, and each outage as measured and as listed.
"""

import re
import time
from contextlib import contextmanager
from math import inf

import pytest

from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_probe import FAKETIME, Outage, ProbedHosts, answers, measured_outages, seconds
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S, figures
from tests.support.sandbox import ZRAFT
from zraft.admin.observe.notices import SPACING_MS

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]
needs_faketime = pytest.mark.skipif(
    FAKETIME is None, reason="WITHOUT libfaketime, so a wrong clock is not tested: apt-get install libfaketime"
)
JOBS = {
    "command": ("--", "./service", "serve"),
    "hooks": (
        *("--leader-mode", "oneshot", "--leader-script", "./service start", "--leader-check", "./service check"),
        *("--follower-script", "./service stop", "--follower-timeout", "2"),
    ),
}
TOLERANCE_S = 1
PESSIMISM_S = 4
"""How much longer an outage may be listed: a record is up to 1 s old, and the health check runs every 2 s."""
WITHOUT_QUORUM_S = 5
"""Long enough that a history which counts this time as served is out of `TOLERANCE_S`."""


@contextmanager
def moving_to_a(site):
    """Make a the only host that can take the job over during a block."""
    holder = site.holder()
    if holder is site.hosts[0]:
        holder.zraft("leader", "--transfer", "b")
        holder = site.holder()
    (third,) = (each for each in site.hosts[1:] if each is not holder)
    third.zraft("member", "drain", third.name)
    yield holder, third
    assert site.holder() is site.hosts[0]
    third.zraft("member", "undrain", third.name)


def move_to_a(site):
    if site.holder() is not site.hosts[0]:
        site.hosts[0].zraft("leader", "--transfer", "a")
        assert site.holder() is site.hosts[0]
    return site.hosts[0]


def power_cut(site):
    site.power_off(lost := move_to_a(site))
    site.holder()
    site.bring_back(lost)


def partition(site):
    with moving_to_a(site) as (holder, _):
        site.bridge.cut([holder], site.others(holder))
        site.up.remove(holder)
        site.holder()
        site.bridge.heal()
        site.up.append(holder)


def quorum_lost_beside_the_job(site):
    standbys = site.others(site.holder())
    for host in standbys:
        site.power_off(host)
    time.sleep(WITHOUT_QUORUM_S)
    for host in standbys:
        site.bring_back(host)


def quorum_lost_with_the_job(site):
    """Only a survives, and hears the end of the run."""
    with moving_to_a(site) as (holder, third):
        site.power_off(third)
        site.power_off(holder)
        time.sleep(WITHOUT_QUORUM_S)
        site.bring_back(third)
        site.holder()
        site.bring_back(holder)


def broken_release(site):
    holder = site.holder()
    site.deploy("r2")
    holder.zraft("job", "restart", "--timeout", "1", code=None)

    def has_failed_twice():
        return sum(run["release"] == "r2" and bool(run["ended"]) for run in site.history(holder)) >= 2

    eventually("the release has failed twice", has_failed_twice, pause_s=1)
    site.deploy("r1")


def clean_shutdown(site):
    site.shut_down(holder := move_to_a(site))
    site.holder()
    for host in site.up:
        run = site.history(host)[-2]
        assert (run["node"], run["cause"], run["estimated"]) == (holder.name, "shutdown", False)
    site.bring_back(holder)


def host_never_returns(site):
    site.power_off(move_to_a(site))


FAULTS = (
    power_cut,
    partition,
    quorum_lost_beside_the_job,
    quorum_lost_with_the_job,
    broken_release,
    clean_shutdown,
    host_never_returns,
)


def listed_outages(runs, skew_s):
    """Return the outage after each run that became ready. It includes the runs that did not."""
    found = []
    for run in runs[:-1]:
        if run["ready"]:
            found.append(Outage(seconds(run["ended"]) - skew_s * (run["node"] == "a"), 0))
        if found:
            found[-1] = Outage(found[-1].begin_s, found[-1].length_s + run["down_ms"] / 1_000)
    return found


def wrong_outages(measured, listed, pessimism_s=PESSIMISM_S):
    """Yield a line about each measured outage that is listed as shorter, at another time, or as much longer."""
    for real in measured:
        row = min(listed, key=lambda each: abs(each.begin_s - real.begin_s))
        early_s = real.begin_s - row.begin_s
        line = f"measured {real.length_s:.1f} s, listed {row.length_s:.1f} s from {early_s:.1f} s earlier"
        print(line)
        if not all(-TOLERANCE_S <= each <= pessimism_s for each in (early_s, row.length_s - real.length_s)):
            yield line


@pytest.mark.parametrize("skew_s", [0, *(pytest.param(each, marks=needs_faketime) for each in (60, -60))])
@pytest.mark.parametrize("job", JOBS)
def test_history_bounds_each_measured_outage(bridge, job, skew_s):
    site = ProbedHosts(bridge, skew_s)
    site.start("--cwd", "current", "--grace", "1", *JOBS[job])
    site.holder()
    # The watch runs on the probe's host, so that it outlives each fault.
    messages = site.client.directory / "messages"
    with messages.open("w") as file:
        config = site.hosts[1].directory / ".zraft/cluster.yaml"
        site.client.start(*ZRAFT, "status", "--watch", "--config", config, stdout=file)
    wrong = []
    try:
        with site.client.repeating(answers, [host.address for host in site.hosts]) as samples:
            eventually("the service answers the probe", lambda: any(found for _, found in samples))
            for fault in FAULTS:
                figures("outages", f"{time.strftime('%T')} {fault.__name__}")
                known = len(measured_outages(samples))
                fault(site)
                site.holder()
                eventually("the probe has seen an outage", lambda x=known: len(measured_outages(samples)) > x)
                first, *others = (site.history(host) for host in site.up)
                assert all(each[:-1] == first[:-1] for each in others)
                wrong += wrong_outages(measured_outages(samples)[known:], listed_outages(first, skew_s))
        figures("outages", "all of them, without a")
        # What only a has heard is lost, so a bound may have grown.
        wrong += wrong_outages(measured_outages(samples), listed_outages(first, skew_s), inf)
        assert not wrong
        last_move = rf"moved from a to {first[-1]['node']} \(host lost\); down for at most .*\n$"
        within_s = SPACING_MS / 1_000 + SOON_S  # So many messages reach the rate limit.
        eventually("the watch tells of the last outage", lambda: re.search(last_move, messages.read_text()), within_s)
    finally:
        figures("outages", f"{messages.read_text()}\n{site.up[0].zraft('job', 'history', code=None)}")
        for host in site.hosts:
            host.power_off()  # The service of the hooks is a daemon.
