"""Commands name the true cause of a fault that leaves all nodes running."""

import os
import signal

import pytest

from tests.promises.promises_bridge import Bridge, needs_bridge
from tests.promises.promises_hosts import Host, configure, local_nodes
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]


@needs_bridge
def test_broken_links_are_named(bridge: Bridge) -> None:
    hosts = {name: bridge.machine(name) for name in "abc"}
    outside = bridge.machine("outside")
    ports = {"peer": 7100, "client": 7101, "events": 7102}
    nodes = [
        {"id": name, **{kind: f"tcp://{host.address}:{port}" for kind, port in ports.items()}}
        for name, host in hosts.items()
    ]
    outside.zraft("secret", "create", "secret")
    security = {"secret_file": str(outside.directory / "secret")}
    election = {"timeout_lower_ms": 2_000, "timeout_upper_ms": 3_000}
    config = ("--config", configure(outside.place, nodes, security=security, election=election))
    for name, host in hosts.items():
        host.node(name, *config)

    def said(*words: str) -> str:
        return " ".join(outside.zraft(*words, *config, code=None).split())

    eventually("a leads", lambda: "a leads term" in said("leader", "--transfer", "a"), SOON_S)
    bridge.cut([hosts["b"]], [hosts["c"]])
    bridge.cut([outside], [hosts["a"]])
    eventually(
        "the followers are believed", lambda: "DEGRADED Leader: a, according to b and c" in said("status"), SOON_S
    )
    for command in (("kv", "put", "k", "v"), ("member", "promote", "b")):
        assert "only followers, not their leader a at tcp://10.0.0.1:7101" in said(*command, "--timeout", "2")
    eventually("the link is named", lambda: "broken between b and c" in hosts["a"].zraft("status", *config), 60)
    bridge.heal()
    eventually("the link is back", lambda: said("status").startswith("OK"), 60)


@pytest.mark.thorough
@pytest.mark.skipif(not os.path.exists("/proc/self/schedstat"), reason="the kernel does not count waits for a CPU")
def test_starved_leader_is_named(here: Host) -> None:
    configure(here.place, local_nodes(3))
    for name in ("n1", "n2", "n3"):
        # The stopped hogs share the node's session, since Linux may divide a CPU by sessions first.
        script = f"""for _ in 1 2 3 4; do sh -c 'kill -STOP $$; exec yes' >/dev/null & echo $! >>{name}.hogs; done; exec "$@" """
        here.under("sh", "-c", script, "sh").node(name)
    leader = here.leader()
    cpu = {min(os.sched_getaffinity(0))}
    os.sched_setaffinity(leader["pid"], cpu)
    os.sched_setscheduler(leader["pid"], os.SCHED_IDLE, os.sched_param(0))
    hogs = [int(pid) for pid in (here.place.path / f"{leader['node']}.hogs").read_text().split()]
    for hog in hogs:
        os.sched_setaffinity(hog, cpu)
        os.kill(hog, signal.SIGCONT)
    eventually(
        "another node leads",
        lambda: any((row["term"] or 0) > leader["term"] for row in here.statuses().values()),
        SOON_S,
    )
    for file in here.place.path.glob("*.hogs"):
        for pid in file.read_text().split():
            os.kill(int(pid), signal.SIGKILL)
    os.sched_setaffinity(leader["pid"], os.sched_getaffinity(0))
    starved = f"{leader['node']} was starved of CPU"
    eventually("status names it", lambda: starved in " ".join(here.zraft("status").split()), SOON_S)
    eventually("leaders names it", lambda: starved in here.zraft("leaders"), SOON_S)
    eventually("the log names it", lambda: "this node was starved of CPU" in here.output, SOON_S)
