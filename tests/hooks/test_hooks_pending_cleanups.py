"""A cleanup follows the links of the run that it undoes, until it has succeeded."""

import json
import os
import random
import shutil

import msgspec
import pytest

from tests.hooks.scheduler_rig import cleaned, established, following, scheduler
from zraft.config.job.definition import Mode
from zraft.hooks.cleanup_settings import place_to_repair
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.pending_cleanups import PendingCleanup, PendingCleanups
from zraft.hooks.programs import Program
from zraft.system.links import SNAPSHOT, TAKE_SNAPSHOT, pinned, take_snapshot, without_gone
from zraft.wire.event_types import HookEvent

START = Program(("/srv/current/start",), mode=Mode.ONESHOT)
STOP = Program(("/srv/current/stop",), cwd="/srv/current", file="/srv/current/stop")
PAIR = {"leader": START, "follower": STOP}


def links(release):
    return json.dumps({"/srv/current": f"/srv/{release}"})


class Node:
    """A scheduler, with a guard that does as the test says."""

    def __init__(self, programs=PAIR):
        self.hooks = cleaned(scheduler(programs))
        self.events = []
        self.term = 0

    def _run(self, order, snapshot, code):
        self.events.append(self.hooks.report_now(kind="started", seq=order["seq"], pid=1, links=snapshot))
        end = {"exit_code": code, "signal": None, "duration_ms": 1, "reason": "exit"}
        self.events.append(self.hooks.report_now(kind="ended", seq=order["seq"], **end))

    def start(self, release, code=0):
        self.term += 1
        self._run(self.hooks.observe_now(established(self.term))[0], links(release), code)

    def clean(self, code=0):
        """Run the cleanup that is due, and return its links; None if none is due."""
        self.hooks.now_ms += 60_000
        for order in self.hooks.observe_now(following(self.term)):
            snapshot = order["env"].get(SNAPSHOT, "")
            self._run(order, snapshot, code)
            return snapshot
        return None

    def restart(self, programs=PAIR):
        recorded = PendingCleanups(PendingCleanup())
        for event in msgspec.json.decode(msgspec.json.encode(self.events), type=list[HookEvent]):
            recorded.observe(event)
        self.hooks = scheduler(programs, pending=tuple(recorded.owed))

    @property
    def condition(self):
        return self.hooks.node_condition.condition(CheckResult(), 1, is_drained=False)


@pytest.mark.parametrize("seed", range(20))
def test_each_started_release_is_cleaned_up(seed):
    """The model is the set of releases that are up. The old one stayed up in orachide/ansible-role-springboot#8."""
    chance = random.Random(seed)
    node = Node()
    up = set()
    for _ in range(30):
        node.start(release := chance.randrange(4))
        up.add(links(release))
        for _ in range(chance.randint(1, 4)):
            if chance.random() < 0.3:
                node.restart()
            code = chance.choice((0, 1))
            followed = node.clean(code)
            assert followed in up if up else not followed
            if code == 0:
                up.discard(followed)
            assert node.condition.owes_cleanup == bool(up)


def test_pending_cleanup_outlasts_the_events_of_its_run():
    node = Node()
    node.start(1)
    node.clean(code=1)
    del node.events[:-1]
    node.restart()
    assert node.clean() == links(1)


def test_failed_start_is_cleaned_up_in_its_release():
    """A failed start skipped the cleanup before systemd/systemd#4843."""
    node = Node()
    node.start(1, code=1)
    assert node.clean() == links(1)


@pytest.mark.parametrize(("release", "to_repair"), [(1, ""), (2, "/srv/1/stop")])
def test_new_run_hides_a_failed_cleanup_only_in_the_same_release(release, to_repair):
    """A restart put a second daemon beside the first in OpenIPC/firmware#2245."""
    node = Node()
    node.start(1)
    node.clean(code=1)
    node.start(release)
    assert (node.condition.is_cleanup_stuck, node.condition.to_repair) == (bool(to_repair), to_repair)


@pytest.mark.parametrize(
    ("changed", "followed"), [(["leader"], links(1)), (["follower"], links(1)), (["leader", "follower"], "")]
)
def test_cleanup_follows_the_old_links_unless_both_hooks_are_replaced(changed, followed):
    node = Node()
    node.start(1)
    node.restart(PAIR | dict.fromkeys(changed, Program(("/other",), mode=Mode.ONESHOT)))
    assert node.clean(code=1) == followed
    assert node.condition.owes_cleanup


@pytest.mark.parametrize("start", [START, Program(("/start",))])
def test_bundled_follower_script_undoes_no_start_script(start):
    node = Node({"leader": start, "follower": Program(("/follower.sh",), is_bundled=True)})
    node.start(1)
    node.clean()
    assert node.condition.lacks_cleanup and node.condition.owes_cleanup


def test_job_without_a_follower_script_reports_its_unfinished_run():
    hooks = scheduler({"leader": Program(("/job",), mode=Mode.SERVICE)})
    (order,) = hooks.observe_now(established(1))
    assert TAKE_SNAPSHOT not in order["env"]
    hooks.report_now(kind="started", seq=order["seq"], pid=1)
    hooks.observe_now(following(2))
    assert hooks.node_condition.condition(CheckResult(), 1, is_drained=False).has_unfinished_run
    hooks.ended(order["seq"], None, "end")
    assert not hooks.node_condition.condition(CheckResult(), 1, is_drained=False).has_unfinished_run


@pytest.mark.parametrize("name", ["1", "a b\n", os.fsdecode(b"\xff")])
def test_snapshot_keeps_directory_program_and_path_until_the_release_is_gone(tmp_path, name):
    old = tmp_path.resolve() / name
    link = old.with_name("current")
    (old / "bin").mkdir(parents=True)
    link.symlink_to(name)
    snapshot = take_snapshot([f"{link}/bin", "/bin"])
    assert snapshot.isascii()
    link.unlink()
    link.symlink_to("2")
    words, variables = [f"{link}/stop"], {"PATH": f"{link}/bin:/bin"}
    assert pinned(str(link), words, variables, snapshot) == (str(old), [f"{old}/stop"], {"PATH": f"{old}/bin:/bin"})
    assert pinned("/", words, variables, snapshot) == ("/", words, variables), "the directory decides"
    assert without_gone(snapshot) == (snapshot, {})
    shutil.rmtree(old)
    assert without_gone(snapshot) == ("", {str(link): str(old)})


@pytest.mark.parametrize(
    ("cwd", "argv", "file", "place"),
    [
        ("/app/current", ("/bin/sh", "stop.sh"), "stop.sh", "/app/1/stop.sh"),
        ("/app/current", ("/app/current/stop.sh",), "/app/current/stop.sh", "/app/1/stop.sh"),
        ("/app/current", ("/bin/sh", "/app/current/stop.sh"), "/app/current/stop.sh", "/app/current/stop.sh"),
        ("/app", ("/app/current/stop.sh",), "/app/current/stop.sh", "/app/1/stop.sh"),
        ("/app", ("/bin/sh", "current/stop.sh"), "current/stop.sh", "/app/current/stop.sh"),
    ],
)
def test_place_to_repair_is_the_file_that_the_cleanup_runs(cwd, argv, file, place):
    settings = scheduler({"follower": Program(argv, cwd=cwd, file=file)}).settings
    assert place_to_repair(settings, '{"/app/current": "/app/1"}') == place


@pytest.mark.parametrize("others", [{"follower": STOP}, {}])
def test_leader_hook_that_is_no_service_leaves_one_only_once_it_has_exited(others):
    hooks = scheduler({"leader": Program(("/lead",)), **others})
    if others:
        cleaned(hooks)
    (order,) = hooks.observe_now(established(1))
    hooks.report_now(kind="started", seq=order["seq"], pid=1)
    assert [each.is_lasting for each in hooks.cleanups.pending.owed] == [False]
    hooks.ended(order["seq"])
    assert [each.is_lasting for each in hooks.cleanups.pending.owed] == [True]
