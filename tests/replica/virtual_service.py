"""A virtual cluster with a leader script, role scripts and a health check."""

from tests.replica.virtual_cluster import VirtualCluster
from zraft.admin.observe.verdict import judge
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.wire.requests import DrainRequest

FAILS = {"failure": "exit code 1"}
REQUIRED = FAILS | {"is_required": True}


class Service(VirtualCluster):
    def __init__(self, *priorities, seed=0, checks=None, failing=(), on_failure=OnFailure.RETRY, mode=Mode.ANY, **raft):
        super().__init__(len(priorities), seed, script_lease=True, snapshot_bytes=1 << 10)
        self.programs |= {each: Program((each,), on_failure=on_failure) for each in ("follower", "leader_changed")}
        self.programs["leader"] = Program(("/leader",), mode=mode)
        self.options = {id: {"raft": {"priority": each, **raft}} for id, each in zip(self.ids, priorities, strict=True)}
        self.checks = {id: CheckResult(**result) for id, result in (checks or {}).items()}
        for id in self.ids:
            self.boot(id, failing)

    def boot(self, id, failing=()):
        def prepare():
            self[id].guard.failing, self[id].guard.reports_starts = failing, True

        self[id].start(prepare)

    def holders(self):
        """Return the nodes whose guard has last been told to lead."""
        roles = {node.id: [each for each in node.guard.told if each != "leader_changed"] for node in self.running}
        return [id for id, told in roles.items() if told[-1] == "leader"]

    def served_by(self, id, within_ms=20_000):
        """Wait until the leader script runs on that node alone; return how long that took."""
        began = self.now
        self.until(lambda: self.holders() == [id], f"{id} serves", within_ms)
        took = self.now - began
        self.run(300)
        return took

    def variables(self, id, event, name):
        return [order["env"][f"ZRAFT_{name}"] for order in self[id].guard.orders if order.get("event") == event]

    def named(self):
        return {each for id in self.ids for event in self.programs for each in self.variables(id, event, "LEADER")}

    def statuses(self):
        return {id: self.status(node) if node.up else None for id, node in self.nodes.items()}

    def says(self, level, text=""):
        verdict = judge(self.statuses())
        assert verdict.level is level and text in " ".join(verdict.lines()), verdict

    def drain(self, id, is_drained=True):
        return self.call(self.led(), DrainRequest(0, id, is_drained))

    def leave_behind(self, id):
        """Let n1 commit an entry without that node, and then lose its host."""
        self.isolate(id)
        self.open_session(self["n1"])
        self["n1"].kill()
        self.run(50)
        self.heal()


def pair(**options):
    """Return a preferred primary n1 that serves, a standby n2, and a tie-breaker n3."""
    service = Service(10, 1, 0, **options)
    service.served_by("n1")
    return service
