"""The page "Redis with failover" as written, with Debian's Redis on hosts of a bridge; then faults under load.

`Site.settle` judges by what Redis and the kernel report, never by the recipe's own record.
"""

import itertools
import operator
import os
import random
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.promises.promises_bridge import Bridge, Machine, needs_bridge
from tests.promises.promises_hosts import Host
from tests.promises.promises_pages import Reader, await_verdict, blocks
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.networktools import needs_root_and
from tests.support.sandbox import ROOT, Sandbox

pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(LIMIT_S),
    needs_bridge,
    needs_root_and("redis-server", "service", untested="the recipe for Redis is"),
]

ADDRESS = "10.0.0.100"
WAIT_S = 60
OWN_FILES = """
mkdir etc && cp -a /etc/redis /etc/init.d /etc/alternatives /etc/passwd /etc/group /etc/ld.so.cache etc
mount --bind etc /etc
for each in /run /var/lib/redis /var/log/redis; do mount -t tmpfs -o mode=755,uid=$(id -u redis) none $each; done
"""
"""Gives a host its own copy of all that the page and Redis write to."""


def writes() -> Iterator[tuple[int, bool, float] | None]:
    """Add numbers to a set; yield each accepted one, whether ``WAIT 1`` has confirmed it, and the time."""
    numbers = itertools.count()
    while True:
        with suppress(OSError), socket.create_connection((ADDRESS, 6379), 0.5) as link, link.makefile("rb") as answers:
            link.sendall(b"AUTH PASSWORD\r\n")
            answers.readline()
            for number in numbers:
                link.sendall(b"SADD numbers %d\r\nWAIT 1 100\r\n" % number)
                if answers.readline() != b":1\r\n":
                    break
                yield number, answers.readline() == b":1\r\n", time.monotonic()
                time.sleep(0.01)  # Leaves the processor to the nodes.
        yield None
        time.sleep(0.05)


def redis(host: Machine, *words: str) -> str:
    return host.run("env", "REDISCLI_AUTH=PASSWORD", "timeout", "2", "redis-cli", *words, code=None)


def has_address(host: Machine) -> bool:
    return bool(host.run("ip", "-4", "address", "show", "to", ADDRESS))


def signal_redis(host: Machine, number: int) -> None:
    os.kill(int(host.run("cat", "/run/redis/redis-server.pid")), number)


def start_redis(host: Machine) -> None:
    host.power_on()
    host.run("service", "redis-server", "start")


def kill_redis(host: Machine) -> None:
    signal_redis(host, signal.SIGKILL)
    eventually("Redis is gone", lambda: "refused" in redis(host, "ping"), SOON_S)


def break_saving(host: Machine) -> None:
    host.run("sh", "-c", "rm -f /var/lib/redis/dump.rdb && mkdir /var/lib/redis/dump.rdb")
    redis(host, "bgsave")
    eventually("the save has failed", lambda: "rdb_last_bgsave_status:err" in redis(host, "info"), SOON_S)


def start_nodes(*hosts: Machine) -> None:
    for host in hosts:
        host.power_on()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.zraft("cluster", "up", "--detach"), hosts))


class Site:
    """Two Redis hosts, a tie-breaker and a client."""

    def __init__(self, bridge: Bridge, of_nodes: Bridge) -> None:
        self.bridge, self.of_nodes = bridge, of_nodes
        self.a, self.b, self.c, self.client = map(bridge.machine, ("a", "b", "c", "client"))
        self.primary, self.replica = self.a, self.b
        """As of the last `settle`."""
        self.written: list[tuple[int, bool, float] | None] = []
        self.kept: set[int] = set()
        """The numbers that must never be lost."""
        self.d = bridge.machine("d", "10.0.0.40")
        """A spare host."""
        self._reader = Reader(self.a, self.b, self.c, self.d)
        for number, host in enumerate((self.a, self.b, self.c, self.d), 1):
            of_nodes.plug(host, f"10.0.1.{number}/24")

    def follow(self, block: str) -> str:
        """Run a block of the page, with the nodes on a network of their own, so that one link can fail alone."""
        return self._reader.follow(block.replace("tcp://10.0.0.", "tcp://10.0.1."))

    def await_verdict(self, level: str, pattern: str = "") -> None:
        await_verdict(self.c, level, pattern)

    def await_writes(self, *, confirmed: bool) -> None:
        known = len(self.written)
        eventually("a write", lambda: any(each and each[1] >= confirmed for each in self.written[known + 1 :]), WAIT_S)

    def serves_alone(self, host: Machine) -> None:
        """Wait until a host takes writes, and the verdict shows that it has no replica."""
        eventually(f"{host} has the address", lambda: has_address(host), WAIT_S)
        self.await_writes(confirmed=False)
        self.await_verdict("DEGRADED")

    def serves_nowhere(self) -> None:
        self.await_verdict("FAILING", f"No node can run.* {self.replica.name}: its health check fails: exit code")
        assert not has_address(self.a) and not has_address(self.b)

    def settle(self) -> None:
        """Wait for the verdict OK; then there must be one primary, a replica in sync, and all confirmed writes."""
        self.await_writes(confirmed=True)
        self.await_verdict("OK")
        self.replica, self.primary = sorted((self.a, self.b), key=has_address)
        assert has_address(self.primary) and not has_address(self.replica)
        assert "role:master" in redis(self.primary, "info")
        assert "master_link_status:up" in redis(self.replica, "info")
        self.kept |= {each[0] for each in self.written[:] if each and each[1]}
        for host in (self.a, self.b):
            assert not self.kept - numbers_of(host), f"lost on {host}"
        # The next fault may need the replica, and the record follows the link within a second.
        eventually(
            "the replica is recorded", lambda: self.c.zraft("kv", "get", "redis/current").count(" ") == 2, SOON_S
        )


def numbers_of(host: Machine) -> set[int]:
    return set(map(int, redis(host, "smembers", "numbers").split()))


Fault = Callable[[Site, Machine, Machine], None]
"""Harms the first Redis host, checks what follows, and repairs it. The second host is the other one."""


def power_off(site: Site, host: Machine, other: Machine) -> None:
    host.power_off()
    site.serves_alone(other)
    start_redis(host)
    start_nodes(host)


def redis_late(site: Site, host: Machine, other: Machine) -> None:
    host.power_off()
    start_nodes(host)
    site.serves_alone(other)
    start_redis(host)


def redis_killed(site: Site, host: Machine, other: Machine) -> None:
    kill_redis(host)
    site.serves_alone(other)
    start_redis(host)


def redis_restarted(_site: Site, host: Machine, _other: Machine) -> None:
    kill_redis(host)
    start_redis(host)


def redis_hangs(site: Site, host: Machine, other: Machine) -> None:
    signal_redis(host, signal.SIGSTOP)
    eventually("the other host alone has the address", lambda: has_address(other) and not has_address(host), WAIT_S)
    site.await_verdict("FAILING" if host is site.primary else "DEGRADED")
    signal_redis(host, signal.SIGCONT)


def cut_off(site: Site, host: Machine, other: Machine) -> None:
    for bridge in (site.bridge, site.of_nodes):
        bridge.cut([host], [other, site.c])
    eventually(f"{other} has the address", lambda: has_address(other), WAIT_S)
    assert not has_address(host)
    site.serves_alone(other)
    site.bridge.heal()
    site.of_nodes.heal()


def dead_link(site: Site, host: Machine, other: Machine) -> None:
    site.bridge.set_carrier(host, is_up=False)
    site.serves_alone(other)
    site.await_verdict("DEGRADED", f"{host.name} is not ready to run the job: .*line is down")
    assert not has_address(host)
    site.bridge.set_carrier(host, is_up=True)


def failed_save(site: Site, primary: Machine, replica: Machine) -> None:
    break_saving(primary)
    site.serves_alone(replica)
    primary.run("rmdir", "/var/lib/redis/dump.rdb")
    primary.run("service", "redis-server", "restart")  # As a replica that cannot save, Redis ends itself.


def no_free_connection(site: Site, primary: Machine, replica: Machine) -> None:
    """Check that a refusal is not taken for a Redis that is down, which would leave two primaries."""
    commands = primary.start("env", "REDISCLI_AUTH=PASSWORD", "redis-cli", stdin=subprocess.PIPE)
    print("config set maxclients 1", file=commands.stdin, flush=True)
    eventually("the replica has the address", lambda: has_address(replica), WAIT_S)
    site.await_verdict("FAILING", "follower hook keeps failing")
    commands.communicate("config set maxclients 1000\n")


def drain(site: Site, host: Machine, other: Machine) -> None:
    site.c.zraft("member", "drain", host.name)
    site.c.zraft("member", "undrain", host.name)
    site.settle()
    assert site.primary is other


def transfer(site: Site, _primary: Machine, replica: Machine) -> None:
    site.c.zraft("leader", "--transfer", replica.name)
    eventually(f"{replica} has the address", lambda: has_address(replica), WAIT_S)


def address_removed(_site: Site, primary: Machine, _replica: Machine) -> None:
    primary.run("ip", "address", "flush", "to", ADDRESS)
    eventually("the address is back", lambda: has_address(primary), SOON_S)


def cold_start(site: Site, host: Machine, other: Machine) -> None:
    for each in (host, site.c, other):
        each.power_off()
    start_redis(host)
    start_redis(other)
    start_nodes(host, other, site.c)


def stale_host_starts_first(site: Site, primary: Machine, replica: Machine) -> None:
    """Check that the writes survive which the primary took alone."""
    replica.power_off()
    site.await_writes(confirmed=False)
    site.kept |= numbers_of(primary)
    primary.power_off()
    site.c.power_off()
    start_redis(replica)
    start_nodes(replica, site.c)
    site.serves_nowhere()
    start_redis(primary)
    start_nodes(primary)


def primary_dies_after_a_cut(site: Site, primary: Machine, replica: Machine) -> None:
    """Make the replica stale without a restart, so that only the record shows it."""
    replica.run(
        "nft", "table ip wall { chain in { type filter hook input priority 0; iif line tcp sport 6379 drop; }; }"
    )
    site.await_verdict("DEGRADED", f"{replica.name} is not ready to run the job")
    site.kept |= numbers_of(primary)
    primary.power_off()
    replica.run("nft", "delete table ip wall")
    site.serves_nowhere()
    start_redis(primary)
    start_nodes(primary)


def primary_loses_its_data(site: Site, primary: Machine, replica: Machine) -> None:
    """Restart the replica too, so that an operator must choose it."""
    eventually("the replica has saved its copy", lambda: "aof_rewrite_in_progress:0" in redis(replica, "info"), SOON_S)
    replica.power_off()
    primary.power_off()
    primary.run("rm", "-r", "/var/lib/redis/appendonlydir")
    start_redis(primary)
    start_redis(replica)
    start_nodes(primary, replica)
    site.serves_nowhere()
    site.c.zraft("kv", "put", "redis/current", replica.name)


ON_EITHER = (power_off, redis_late, redis_killed, redis_restarted, redis_hangs, cut_off, dead_link, drain, cold_start)
ON_PRIMARY = (
    transfer,
    address_removed,
    failed_save,
    no_free_connection,
    stale_host_starts_first,
    primary_dies_after_a_cut,
    primary_loses_its_data,
)
SHORT = [(fault, "primary") for fault in (dead_link, stale_host_starts_first)]


def draw(count: int) -> list[tuple[Fault, str]]:
    """Return faults and their targets in a random order, each at least once."""
    chance = random.Random(count)
    kinds = [*itertools.product(ON_EITHER, ("primary", "replica")), *itertools.product(ON_PRIMARY, ("primary",))]
    return chance.sample(kinds + chance.choices(kinds, k=count - len(kinds)), count)


@pytest.fixture
def site(bridge: Bridge, here: Host, place: Sandbox) -> Iterator[Site]:
    made = Site(bridge, Bridge(here))
    hosts = (made.a, made.b, made.d)
    for host in hosts:
        host.run("sh", "-e", "-c", OWN_FILES)
        host.run("cp", "-r", ROOT / "scripts", ".")
    yield made
    for host in hosts:
        host.power_off()  # Redis has none of the variables by which the place finds its processes.
        print(host.run("tail", "-n", "60", "/var/log/redis/redis-server.log", f".zraft/log/{host.name}.log", code=None))


def test_recipe_works_as_written_and_keeps_confirmed_writes(site: Site):
    servers, nodes, failure, repair, _ = blocks("redis", "sh")
    site.follow(servers + nodes)
    with site.client.repeating(writes) as site.written:
        site.settle()
        assert site.primary is site.a
        assert site.follow(failure).startswith("OK\n1\n")
        site.serves_alone(site.b)
        assert re.match(r"together\nDEGRADED.*a is not ready to run the job", site.follow(repair), re.DOTALL)
        site.settle()
        for fault, target in size(SHORT, draw(30)):
            began = time.monotonic()
            fault(site, *((site.primary, site.replica) if target == "primary" else (site.replica, site.primary)))
            site.settle()
            times = [began, *(each[2] for each in site.written[:] if each and each[2] > began)]
            gap = max(later - earlier for earlier, later in itertools.pairwise(times))
            figures("redis", f"{fault.__name__} of the {target}: no write for {gap:.1f} s")
    accepted = [each for each in site.written if each]
    lost = {each[0] for each in accepted} - numbers_of(site.primary)
    figures("redis", f"{sum(each[1] for each in accepted)} confirmed writes, none lost; {len(lost)} others lost")


def test_recipe_keeps_its_data_through_a_stop_and_a_start(site: Site):
    servers, nodes, *_ = blocks("redis", "sh")
    site.follow(servers + nodes)
    with site.client.repeating(writes) as site.written:
        site.settle()
        for restarts in (False, True):
            site.c.zraft("job", "stop")
            for host in (site.a, site.b):
                assert not has_address(host) and "role:slave" in redis(host, "info")
                if restarts:
                    host.run("service", "redis-server", "restart")
            site.kept |= numbers_of(site.primary)
            site.await_verdict("DEGRADED", "zraft job start")
            site.c.zraft("job", "start")
            site.settle()


KEYS = 10_000
"""Of 1 kB each, so that a slow replica lags by 10 MB."""


def set_up(site: Site) -> None:
    servers, nodes, *_ = blocks("redis", "sh")
    site.follow(servers + nodes)
    with site.client.repeating(writes) as site.written:
        site.settle()
    assert site.primary is site.a


def record(site: Site) -> list[str]:
    return site.c.zraft("kv", "get", "redis/current").split()


def await_primary(host: Machine) -> None:
    eventually(f"{host} is the primary", lambda: has_address(host) and "role:master" in redis(host, "info"), WAIT_S)


def offsets(primary: Machine) -> tuple[int, int]:
    """Return the replication offset of a primary, and the one that its replica has confirmed."""
    found = re.search(r",offset=(\d+).*master_repl_offset:(\d+)", redis(primary, "info", "replication"), re.DOTALL)
    assert found
    return int(found[2]), int(found[1])


def count_keys(host: Machine) -> int:
    return len(redis(host, "keys", "key*").split())


def import_keys(site: Site, *, rate: str) -> None:
    """Slow down the link from the primary to the replica, and write `KEYS` keys."""
    site.bridge.limit_rate(site.b, rate)
    commands = "".join(f"SET key{number} {'x' * 1_000}\r\n" for number in range(KEYS))
    answer = site.client.run("env", "REDISCLI_AUTH=PASSWORD", "redis-cli", "-h", ADDRESS, "--pipe", given=commands)
    assert f"errors: 0, replies: {KEYS}" in answer
    assert int(redis(site.b, "dbsize")) < KEYS / 2, "the replica lags"


def begin_drain(site: Site) -> subprocess.Popen:
    """Drain the primary; return the command once that Redis refuses writes."""
    command = site.c.start("zraft", "member", "drain", "a", stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    eventually("the primary is demoted", lambda: "role:slave" in redis(site.a, "info"), SOON_S)
    return command


@pytest.mark.parametrize(
    "move", [["member drain a"], ["job stop", "leader --transfer b", "job start"]], ids=["drain", "stop"]
)
def test_planned_move_waits_for_a_replica_that_lags_by_10_mb(site: Site, move: list[str]):
    set_up(site)
    import_keys(site, rate="8mbit")
    for command in move:
        site.c.zraft(*command.split())
    await_primary(site.b)
    assert count_keys(site.b) == KEYS


@pytest.mark.parametrize("trouble", ["too slow", "disconnected"])
def test_replica_that_lacks_writes_is_struck_within_the_stop_grace(site: Site, trouble: str):
    if trouble == "too slow":
        for host in (site.a, site.b):
            host.run("sed", "-i", "s/stop_grace_ms: 60000/stop_grace_ms: 12000/", "scripts/examples/redis/hooks.yaml")
    set_up(site)
    import_keys(site, rate="1mbit")
    command = begin_drain(site)
    if trouble == "disconnected":
        redis(site.a, "client", "kill", "type", "replica")
    output, _ = command.communicate(timeout=2 * WAIT_S)
    assert command.returncode == 1 and "zraft member undrain a" in output, output
    assert len(record(site)) == 2
    assert "the replica lacks writes" in site.a.zraft("job", "logs")
    assert "role:slave" in redis(site.b, "info")
    assert f"master_host:{ADDRESS}" not in redis(site.a, "info"), "it would copy b whenever b has the address"
    site.bridge.limit_rate(site.b, "1gbit")
    site.c.zraft("member", "undrain", "a")
    await_primary(site.a)
    eventually("both hosts have all keys", lambda: count_keys(site.a) == count_keys(site.b) == KEYS, WAIT_S)


def test_old_primary_follows_a_struck_replica_that_an_operator_chooses(site: Site):
    set_up(site)
    import_keys(site, rate="1mbit")
    command = begin_drain(site)
    redis(site.a, "client", "kill", "type", "replica")
    command.communicate(timeout=WAIT_S)
    assert len(record(site)) == 2
    site.c.zraft("kv", "put", "redis/current", "b")
    await_primary(site.b)
    eventually("a follows b", lambda: "master_link_status:up" in redis(site.a, "info"), WAIT_S)


def test_replica_that_lacks_only_pings_is_not_struck(site: Site):
    set_up(site)
    two_pings = 28
    idle_from = offsets(site.a)[0] + two_pings
    eventually("the replica has confirmed pings", lambda: offsets(site.a)[1] >= idle_from, SOON_S)
    signal_redis(site.b, signal.SIGSTOP)
    eventually("a ping is not confirmed", lambda: operator.gt(*offsets(site.a)), SOON_S)
    site.c.zraft("job", "stop", "--no-strict")
    signal_redis(site.b, signal.SIGCONT)
    assert len(record(site)) == 3


@pytest.mark.parametrize("fault", ["dies", "hangs", "cannot save"])
def test_primary_that_fails_during_a_drain_does_not_strike_the_replica(site: Site, fault: str):
    set_up(site)
    import_keys(site, rate="1mbit")
    command = begin_drain(site)
    if fault == "dies":
        kill_redis(site.a)
    elif fault == "hangs":
        signal_redis(site.a, signal.SIGSTOP)
    else:
        break_saving(site.a)
        redis(site.a, "client", "kill", "type", "replica")
    await_primary(site.b)
    command.communicate(timeout=WAIT_S)


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ["dies", "hangs", "cannot save", "loses its link"])
def test_failed_primary_fails_over_to_a_replica_that_lags(site: Site, fault: str):
    set_up(site)
    import_keys(site, rate="1mbit")
    if fault == "dies":
        kill_redis(site.a)
    elif fault == "hangs":
        signal_redis(site.a, signal.SIGSTOP)
    elif fault == "cannot save":
        break_saving(site.a)
    else:
        site.bridge.set_carrier(site.a, is_up=False)
    await_primary(site.b)
    assert count_keys(site.b) < KEYS, "the failover has not waited for the replica"


def test_job_start_does_not_try_a_redis_that_has_just_become_stale(site: Site):
    """With so high a `fall`, the host of the restarted Redis still counts as fit at the start."""
    for host in (site.a, site.b):
        host.run("sed", "-i", "s/fall: 2/fall: 100/", "scripts/examples/redis/hooks.yaml")
    set_up(site)
    site.c.zraft("job", "stop")
    site.c.zraft("leader", "--transfer", "b")
    site.b.run("service", "redis-server", "restart")
    site.c.zraft("job", "start")
    assert has_address(site.a)
    assert not site.kept - numbers_of(site.a)


@pytest.mark.parametrize("is_chosen_by_hand", [False, True], ids=["record of the hook", "record of an operator"])
def test_restored_record_promotes_no_redis_until_one_is_chosen(site: Site, is_chosen_by_hand: bool):
    set_up(site)
    if is_chosen_by_hand:
        site.c.zraft("job", "stop")
        site.c.zraft("kv", "put", "redis/current", "a")
    site.a.zraft("snapshot", "save", "backup.snap")
    if is_chosen_by_hand:
        site.c.zraft("job", "start")
        with site.client.repeating(writes) as site.written:
            site.settle()
    site.a.run("service", "redis-server", "stop")
    await_primary(site.b)
    assert redis(site.b, "set", "motto", "newer") == "OK\n"
    for host in (site.c, site.b, site.a):
        host.zraft("cluster", "down")
        host.run("mv", ".zraft", ".zraft.old")
    start_redis(site.a)

    site.follow(
        """a$ zraft init --name redis --listen tcp://10.0.0.1:7100 --no-start > /dev/null
a$ rm -r .zraft/data && zraft snapshot restore backup.snap --config .zraft/cluster.yaml
a$ zraft cluster up --detach && zraft token create
b$ echo TOKEN | zraft join - --listen tcp://10.0.0.2:7100
c$ echo TOKEN | zraft join - --listen tcp://10.0.0.3:7100 --priority 0
a,b$ cat /etc/zraft-redis/hooks.yaml >> .zraft/cluster.yaml
b$ zraft job set --floating-ip 10.0.0.100/24"""
    )
    site.a.zraft("job", "set", "--floating-ip", f"{ADDRESS}/24", code=None)  # It may see the job fail.
    if is_chosen_by_hand:
        site.c.zraft("job", "start", code=1)
    advice = "choose one with: zraft kv put redis/current NODE"
    eventually("the leader hook refuses", lambda: advice in site.a.zraft("job", "logs"), WAIT_S)
    eventually("b's check says why", lambda: advice in " ".join(site.c.zraft("status").split()), WAIT_S)
    site.await_verdict("FAILING")
    assert "role:slave" in redis(site.a, "info")

    site.c.zraft("kv", "put", "redis/current", "b")
    await_primary(site.b)
    eventually("a has copied b", lambda: redis(site.a, "get", "motto") == "newer\n", WAIT_S)


def test_dead_host_is_replaced_as_written(site: Site):
    servers, *_, replacement = blocks("redis", "sh")
    set_up(site)
    site.b.power_off()
    site.follow(servers.replace("a,b$", "d$") + replacement)
    site.b = site.d
    with site.client.repeating(writes) as site.written:
        site.settle()
        drain(site, site.a, site.d)
