"""A virtual cluster with a pair of hooks and a power-off hook, whose runs last until a test ends them."""

from tests.replica.virtual_cluster import VirtualCluster
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.guarantee import waits_ms
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.deciding.previous_runs import NO_RUNS
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.wire.requests import DrainRequest, Outcome
from zraft.wire.script_lease import NO_SECRET, Notice

PAIR = {
    "leader": Program(("/start",), 30_000, Mode.ONESHOT),
    "follower": Program(("/stop",), 5_000, on_failure=OnFailure.RETRY),
}
LONG_MS = 40_000
"""More than three lease waits."""
HOOK = {"power_off": Program(("/off",), 20_000)}


class Hosts(VirtualCluster):
    """n1 runs the service."""

    def __init__(self, count=3, *, blocks=True, without_hook=(), pair=PAIR, spares=0):
        super().__init__(count, script_lease=True, spares=spares)
        self.pair = pair
        standbys = self.ids[1:count]
        self.checks = dict.fromkeys(standbys, CheckResult(failure="exit code 1", is_required=True))
        for id in self.ids:
            self.options[id] = {"hooks": {"must_power_off": blocks}}
            if id not in self.spares:
                self.boot(id, has_hook=id not in without_hook)
        self.until(lambda: self.starts == ["n1"], "n1 starts the service")
        self["n1"].guard.leader_ends(0)
        self["n1"].turn()
        for id in standbys:
            self[id].set_check()
        self.run(1_000)
        self.lease_wait_ms = waits_ms(self["n1"].scheduler.settings)

    def boot(self, id, *, has_hook=True, failing=(), slow=(), runs=NO_RUNS):
        def prepare():
            guard = self[id].guard
            guard.failing = failing
            guard.slow = ("power_off", *slow)
            guard.reports_starts = True

        self.programs = self.pair | HOOK if has_hook else self.pair
        self[id].start(prepare, runs)

    def orders(self, event):
        return [
            (node.id, order)
            for node in self.nodes.values()
            if node.boot_id
            for order in node.guard.orders
            if order.get("event") == event
        ]

    @property
    def starts(self):
        """The nodes whose current process has ordered the leader hook."""
        return [id for id, _ in self.orders("leader")]

    @property
    def power_offs(self):
        """Each run of the power-off hook that a current process has ordered: its node, and its target."""
        return [(id, order["env"]["ZRAFT_TARGET"]) for id, order in self.orders("power_off")]

    def lose(self, id):
        """Let a host fall silent; return the next leader."""
        self[id].kill()
        return self.led(other_than=id)

    def until_hook_runs(self, node, within_ms=5_000):
        """Return how long that took."""
        began = self.now
        self.until(lambda: node.guard.running == "power_off", f"{node.id} runs the power-off hook", within_ms)
        return self.now - began

    def end_script(self, node, code):
        node.guard.script_ends(code)
        node.turn()

    def until_started(self, node, within_ms=500):
        self.until(lambda: node.guard.running == "leader", f"{node.id} starts the service", within_ms)

    def sign_of_life(self, source, term):
        for node in self.running:
            node.hear(source, Notice(term, NO_SECRET))

    def view(self):
        return self.status(self.led()).script_lease.power_off


def blocking_pair(count=3, on_failure=OnFailure.BLOCK, timeout_ms=5_000, spares=0):
    """Return hosts without a power-off hook."""
    pair = {"leader": Program(("/start",)), "follower": Program(("/stop",), timeout_ms, on_failure=on_failure)}
    return Hosts(count, without_hook=[f"n{number + 1}" for number in range(count)], pair=pair, spares=spares)


def drain(hosts):
    assert hosts.call(hosts.led(), DrainRequest(0, "n1", True)).outcome == Outcome.DONE
    return hosts.led(other_than="n1")


def blocked(hosts):
    """Let the follower hook of n1 fail at a handover; return the next leader."""
    hosts["n1"].guard.failing = ("follower",)
    leader = drain(hosts)
    hosts.run(LONG_MS)
    assert hosts.starts == ["n1"]
    return leader
