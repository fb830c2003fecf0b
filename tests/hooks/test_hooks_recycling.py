"""Guard and node do not grow with the automatic restarts of a worker, in virtual time."""

import gc
from enum import Enum
from types import FunctionType, ModuleType

import pytest
from msgspec.structs import replace

from tests.hooks.scheduler_rig import BOTH, established, exits, following, guard_report, restart, scheduler, serving
from tests.simulation.job_trials import started
from zraft import config
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.health_check import CheckResult, CheckSettings, CheckState
from zraft.hooks.guard.run_queue import Release, RunEnd, RunQueue
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.job.script_env import ScriptEnvironment
from zraft.simulation.jobs.model import Version

RUN_MS = 1_200
NOT_COUNTED = ("zraft.simulation", "zraft.wire.events")
"""The simulator, and the rings of events, whose length is limited."""
JOB = Program(("/job",), mode=Mode.SERVICE, restarts_on_success=True)


def size_of(root):
    """Return the number of references that `root` keeps alive, outside of code and of `NOT_COUNTED`."""
    seen = {}
    todo = [root]
    count = 0
    while todo:
        item = todo.pop()
        count += 1
        is_code = isinstance(item, type | FunctionType | ModuleType | Enum)
        if not (id(item) in seen or is_code or type(item).__module__.startswith(NOT_COUNTED)):
            seen[id(item)] = item
            todo += gc.get_referents(item)
    return count


class Worker:
    """The scheduler and health check of a leader, and the queue of its guard."""

    def __init__(self, programs, *, is_lasting, has_check=False):
        self.hooks = scheduler(programs)
        self.queue = RunQueue()
        self.claim = {"term": 1, "released": "00", "died": "01", "lasting": is_lasting}
        self.check = CheckState(CheckSettings(("/check",), "n1", "demo", {}, "/", 1_000, 500, 1, 3))
        self.has_check = has_check
        for order in self.hooks.observe_now(following(0)):
            self.hooks.ended(order["seq"])

    def start(self):
        (order,) = self.hooks.observe_now(established(1))
        self.queue.take(order | {"script_lease": self.claim}, self.hooks.now_ms)
        assert not self.releases()
        self.queue.start_next(self.hooks.now_ms)
        return order["seq"]

    def run(self, times):
        for _ in range(times):
            seq = self.start()
            self.hooks.report_now(kind="started", seq=seq, pid=1)
            self.hooks.report_now(kind="output", seq=seq, stream="stdout", line="a task is done")
            if self.has_check:
                self.pass_check()
            self.hooks.leader_hook.last.judge(
                self.check.result if self.has_check else CheckResult(), 1, self.hooks.now_ms
            )
            exits(self.hooks, seq, RUN_MS)
            self.queue.ended(RunEnd(0, is_done=True), self.hooks.now_ms)

    def pass_check(self):
        self.check.observe(self.hooks.node_condition.check_context, self.hooks.now_ms)
        order = self.check.tick(self.hooks.now_ms)
        self.check.reported(guard_report({"kind": "ended", "seq": order["seq"], "exit_code": 0, "reason": "exit"}))
        self.hooks.node_condition.check_changed(self.check.result)

    def releases(self):
        self.queue.release()
        return [each for each in self.queue.take_actions() if isinstance(each, Release)]


def plain_worker(directory):
    return Worker({"leader": JOB}, is_lasting=False)


def worker_with_follower_check_and_env_file(directory):
    (directory / "job.env").write_text("QUEUE=mail\n")
    file = directory / "cluster.yaml"
    node = "{id: n1, peer: 'tcp://127.0.0.1:7101', client: 'tcp://127.0.0.1:7201', events: 'tcp://127.0.0.1:7301'}"
    file.write_text(f"nodes: [{node}]\n" + "hooks: {leader: {run: /bin/true, env_file: job.env}}\n")
    settings = config.load(file, env={})
    variables = ScriptEnvironment.of(settings.hooks.program("leader"), settings).env
    assert variables == {"QUEUE": "mail"}
    worker = Worker(BOTH | {"leader": replace(JOB, env=variables)}, is_lasting=True, has_check=True)
    worker.hooks.rereading.begin = worker.hooks.rereading.ended
    return worker


@pytest.mark.parametrize("create", [plain_worker, worker_with_follower_check_and_env_file])
@pytest.mark.parametrize("restarts", [200, pytest.param(20_000, marks=pytest.mark.long)])
def test_state_is_no_larger_after_ten_times_as_many_restarts(tmp_path, create, restarts):
    """As in Supervisor/supervisor#89, where a list got an entry at each repetition and was never cleared."""
    worker = create(tmp_path)
    worker.run(1 + restarts // 10)
    before = size_of(worker)
    worker.run(restarts - restarts // 10)
    assert size_of(worker) <= before
    assert worker.hooks.last_run(worker.hooks.now_ms).restarts == restarts


@pytest.mark.medium
def test_whole_replica_does_not_grow_with_restarts():
    trial = started(Version(crash_ms=RUN_MS, exit_code=0), nodes=1, on_success="restart", check="plain")
    trial.simulation.run_for(20 * RUN_MS)
    (leader,) = trial.simulation.leaders()
    before = size_of(leader.replica)
    trial.simulation.run_for(150 * RUN_MS)
    assert leader.replica.status().script.restarts > 160
    assert size_of(leader.replica) < before + 100  # The size varies within a run.


@pytest.mark.parametrize("on_failure", [OnFailure.STEP_DOWN, OnFailure.RETRY])
def test_restart_that_cannot_start_leaves_the_cleanup_of_earlier_runs_due(on_failure):
    follower = replace(BOTH["follower"], on_failure=on_failure)
    worker = Worker({"leader": JOB, "follower": follower}, is_lasting=True)
    worker.run(3)
    worker.start()
    worker.queue.ended(RunEnd(has_failed=True), worker.hooks.now_ms)
    worker.queue.orphan(0)
    assert not worker.releases()
    worker.queue.start_next(worker.hooks.now_ms)
    worker.queue.ended(RunEnd(0, is_done=True), worker.hooks.now_ms)
    assert worker.releases() == [Release(worker.claim)]


def test_run_that_never_passes_earns_no_time_from_the_good_runs_before_it():
    hooks = serving(restarts_on_success=True)
    hooks.node_condition.check_changed(CheckResult(round_ms=1))
    exits(hooks, 2, 100_000)
    restart(hooks)
    hooks.now_ms += 5_000
    failed = CheckResult("exit code 1", is_unproven=True, round_ms=1)
    hooks.node_condition.check_changed(failed)
    hooks.leader_hook.last.judge(failed, 1, hooks.now_ms)
    hooks.observe_now(following(2))
    assert hooks.node_condition.check_context.too_short_ms == 5_000
