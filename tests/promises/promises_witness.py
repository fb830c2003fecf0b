"""Looks for a service that zraft's own commands leave up without saying so.

    python -m tests.promises.promises_witness --seed 7 --steps 300
    python -m tests.promises.promises_witness --zraft PATH      with the command of another installation
    python -m tests.promises.promises_witness --power-off       with a power-off hook

Three real nodes run a pair: a start script that creates a file, and a stop script that removes it. The file is named
after the node, the resolved directory and the pair. Once a step has settled, the node of each copy too many must be
named by the step's failure or by the verdict (`promises_copies`). Only the copy that was started last is allowed, and
none after ``job stop --strict`` or ``job remove``. Exit code 1 if that does not hold, or if a step does not settle.

A command that stops, restarts or removes nodes must itself name each of them that keeps a copy, and no other. It must
exit with 1 then, apart from ``member remove``. A ``job restart`` that succeeds must have run the start script again.

With ``--power-off``, a step may also settle with a takeover that a broken stop script blocks. The hook may run only
against a node that has kept a copy, and that is stopped or has just been killed. So a restart must never cause a run,
and neither must any step that stops the service cleanly.

The seed fixes the steps. They choose nodes by role, since the winner of an election differs between runs.
"""

import argparse
import json
import random
import re
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Collection, Iterator
from enum import StrEnum, auto
from pathlib import Path
from subprocess import CompletedProcess
from typing import NamedTuple

from tests.promises.promises_copies import Copy, reported_as_up, unnamed
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from tests.support.sandbox import Sandbox
from zraft.raft.types import NodeId
from zraft.wire.job_stop import Cleanup
from zraft.wire.power_off import HOOK_GONE, HolderState
from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState

COMMAND = "python -m tests.promises.promises_witness"
NODES = ("n1", "n2", "n3")
VERDICT_S = 3.0
"""How long the verdict may lag: a cleanup counts as stuck only after its retry has failed too."""
REFUSED = 2
TIMEOUT = ("--timeout", "3")
SETTINGS = {"ZRAFT_HOOKS_TIMEOUT_MS": "1500", "ZRAFT_SUPERVISOR_BACKOFF_UPPER_MS": "400"}
_NAME = 'copy=$ZRAFT_NODE.$(basename "$(pwd -P)").$1\n'
START_SCRIPT = _NAME + 'echo "$copy" >> ../started; touch "../up/$copy"'
STOP_SCRIPT = _NAME + 'if [ -e "../up/$copy" ]; then [ ! -e "../busy/$ZRAFT_NODE" ] && rm "../up/$copy"; fi'
POWER_OFF_SCRIPT = 'echo "$ZRAFT_TARGET" >> ../powered-off'
"""It only records its target. The witness removes the copies there, once it has judged the run."""


class Action(StrEnum):
    """What a step does."""

    SET_PAIR = auto()
    SET_FOLLOWER = auto()
    """A repair: another follower script that stops the same service."""
    SET_GRACE = auto()
    REMOVE = auto()
    STOP = auto()
    STOP_STRICT = auto()
    START = auto()
    RESTART = auto()
    SWITCH_LINK = auto()
    DRAIN = auto()
    UNDRAIN = auto()
    BREAK_SCRIPT = auto()
    """From now on, stop scripts fail on one more node whenever they have something to stop."""
    MEND_SCRIPT = auto()
    KILL_NODE = auto()
    STOP_NODE = auto()
    START_NODE = auto()
    RESTART_NODE = auto()
    RESTART_NODES = auto()
    DOWN_AND_UP = auto()
    REMOVE_NODE = auto()
    REMOVE_MEMBER = auto()
    """After either removal, a new node takes the place of the old one."""


UNDONE_BY = {
    Action.REMOVE: Action.SET_PAIR,
    Action.STOP: Action.START,
    Action.STOP_STRICT: Action.START,
    Action.DRAIN: Action.UNDRAIN,
    Action.BREAK_SCRIPT: Action.MEND_SCRIPT,
    Action.STOP_NODE: Action.START_NODE,
}
WEIGHTS = {
    Action.SWITCH_LINK: 3,
    Action.BREAK_SCRIPT: 3,
    Action.RESTART: 3,
    Action.SET_PAIR: 2,
    Action.STOP_STRICT: 2,
    Action.KILL_NODE: 2,
}
"""How likely the actions are that depend on no other; 1 for those not listed."""


class Step(NamedTuple):
    """An action, and its node if it needs one."""

    action: Action
    target: int = 0
    """0 is the leader; the other running nodes follow."""


def plan(seed: int, steps: int) -> Iterator[Step]:
    """Yield the steps of a seed. A shorter plan is the beginning of a longer one."""
    chance = random.Random(seed)
    due: set[Action] = set()
    for _ in range(steps):
        (action,) = chance.choices([*Action], [_weight(each, due) for each in Action])
        due.discard(action)
        if action in UNDONE_BY:
            due.add(UNDONE_BY[action])
        yield Step(action, chance.choice((0, 0, 0, 0, 1, 2)))


def _weight(action: Action, due: set[Action]) -> int:
    """Return how likely an action is while those in `due` have something to undo. Most steps should meet a service."""
    if action in due:
        return 4 if action in (Action.MEND_SCRIPT, Action.UNDRAIN) else 12
    match action:
        case Action.UNDRAIN | Action.MEND_SCRIPT | Action.START_NODE:
            return 0
        case Action.DRAIN | Action.STOP_NODE:
            return 0 if UNDONE_BY[action] in due else 2
        case Action.SET_FOLLOWER | Action.SET_GRACE | Action.REMOVE:
            return 0 if Action.SET_PAIR in due else 1
        case Action.REMOVE_NODE | Action.REMOVE_MEMBER | Action.RESTART_NODE:
            return 0 if Action.START_NODE in due else 1  # The cluster would lose its quorum.
        case _:
            return WEIGHTS.get(action, 1)


class Witness:
    """Takes steps on a cluster, which it starts and does not stop. A violation raises `AssertionError`."""

    def __init__(self, cluster: Cluster, *, has_power_off: bool = False) -> None:
        self._cluster = cluster
        self._has_power_off = has_power_off
        self._power_offs = 0
        """How many runs of the power-off hook have been judged."""
        self._place = cluster.place
        self._number = 0
        """Number of the current step. New releases, pairs and follower scripts are named after it."""
        self._running = [*NODES]
        self._stopped_node: NodeId | None = None
        self._drained_node: NodeId | None = None
        self._is_stop_strict = False
        self._strict_flag = ["--strict"] if "--strict" in cluster.run("job", "stop", "--help").stdout else []

    def up(self) -> None:
        """Start the nodes with the first pair."""
        (self._place / "up").mkdir()
        (self._place / "busy").mkdir()
        (self._place / "powered-off").touch()
        self._switch_link()
        self._cluster.environment |= SETTINGS
        self._cluster.up("--grace", "0.3", *self._new_pair(), nodes=len(NODES))
        self._settle()
        assert len(self._copies()) == 1, f"the first pair has started {self._copies()}"

    def take(self, step: Step) -> None:
        """Take a step, print it, and check the rule."""
        self._number += 1
        began = time.monotonic()
        leader = self._settle().node
        nodes = sorted(self._running, key=lambda node: node != leader)
        print(f"{self._number:3} {step.action} ({leader} leads)", flush=True)
        node = nodes[step.target % len(nodes)]
        done = self._act(step.action, node)
        if step.action is Action.START_NODE:
            self._find_running()
        if self._settle().script_lease.stop is None:
            self._is_stop_strict = False
        self._judge_power_offs(killed=node if step.action is Action.KILL_NODE else None)
        print(f"      up after {time.monotonic() - began:.1f} s: {_listed(self._copies())}", flush=True)
        error = done.stderr if done and done.returncode else ""
        eventually(lambda: self._violation(error), lambda: not self._violation(error), VERDICT_S)
        self._stop_what_no_hook_reaches()

    # -- actions -------------------------------------------------------------------------------------------------------

    def _act(self, action: Action, node: NodeId) -> CompletedProcess[str] | None:
        """Return how the action's command has ended, if that may fail."""
        match action:
            case Action.SWITCH_LINK:
                self._switch_link()
            case Action.BREAK_SCRIPT:
                print(f"      on {node}")
                (self._place / "busy" / node).touch()
            case Action.MEND_SCRIPT:
                for file in (self._place / "busy").iterdir():
                    file.unlink()
            case Action.KILL_NODE:
                self._kill(node)
            case Action.RESTART:
                return self._restart_job()
            case Action.STOP_NODE:
                self._stopped_node = node
                done = self._end_nodes([node], "cluster", "stop", node)
                self._find_running()
                return done
            case Action.RESTART_NODE | Action.RESTART_NODES:
                return self._restart_nodes([node] if action is Action.RESTART_NODE else [])
            case Action.DOWN_AND_UP:
                self._end_nodes([*self._cluster.status()], "cluster", "down")
                self._cluster.up(nodes=len(NODES))
                self._find_running()
            case Action.REMOVE_NODE | Action.REMOVE_MEMBER:
                self._replace(node, as_member=action is Action.REMOVE_MEMBER)
            case _:
                return self._command(action, node)
        return None

    def _restart_job(self) -> CompletedProcess[str]:
        before = self._starts()
        done = self._zraft("job", "restart", "--watch", "0", *TIMEOUT)
        assert done.returncode or len(self._starts()) > len(before), "the restart has not run the start script"
        return done

    def _end_nodes(self, nodes: Collection[NodeId], *words: str) -> CompletedProcess[str]:
        """Run a command that stops or removes these nodes, and compare what it says with their copies."""
        done = self._zraft(*words)
        left = {copy.node for copy in self._copies() if copy.node in nodes}
        if "remove" in words and done.returncode == REFUSED:  # A failed stop keeps its node in the cluster.
            assert all(f"--assume-stopped {node}" in done.stderr for node in nodes), done.stderr
            return done
        assert reported_as_up(done.stderr) == left, f"copies are left on {sorted(left)}, but zraft says: {done.stderr}"
        code = 1 if left and words[0] == "cluster" else 0
        assert done.returncode == code, f"the exit code must be {code}: {done.stderr}"
        return done

    def _restart_nodes(self, nodes: list[NodeId]) -> CompletedProcess[str]:
        """Restart these nodes, or else all. A copy that outlasts this is left, unless its node has the job again."""
        before = {copy for copy in self._copies() if copy.node in nodes or not nodes}
        done = self._zraft("cluster", "restart", *nodes)
        self._find_running()
        self._settle()
        left = {copy.node for copy in (before & self._copies()) - {self._allowed()}}
        reported = reported_as_up(done.stderr)
        is_right = left <= reported <= {copy.node for copy in before}
        assert is_right, f"copies are left on {sorted(left)}, but zraft says: {done.stderr}"
        assert done.returncode == (1 if reported else 0), f"the exit code is wrong: {done.stderr}"
        return done

    def _replace(self, node: NodeId, *, as_member: bool) -> None:
        for command in ("member", "cluster") if as_member else ("cluster",):
            if self._end_nodes([node], command, "remove", node, "--yes").returncode == REFUSED:
                return
        for copy in self._copies():
            if copy.node == node:
                print(f"      its node is gone, so removed: {copy}")
                (self._place / "up" / str(copy)).unlink()
        self._cluster.control("add", "--name", f"n{len(NODES) + self._number}")
        del self._cluster.config  # The rig reads the file again, with the new node.
        self._find_running()

    def _command(self, action: Action, node: NodeId) -> CompletedProcess[str]:
        match action:
            case Action.DRAIN:
                self._drained_node = node
                words = ["member", "drain", node, *TIMEOUT]
            case Action.UNDRAIN:
                words = ["member", "undrain", self._drained_node]
            case Action.START_NODE:
                words = ["cluster", "start", self._stopped_node]
            case Action.STOP_STRICT:
                self._is_stop_strict = True
                words = ["job", "stop", *self._strict_flag, *TIMEOUT]
            case _:
                words = ["job", *self._job_words(action)]
        return self._zraft(*words)

    def _job_words(self, action: Action) -> list[str]:
        return {
            Action.SET_PAIR: ["set", *self._new_pair()],
            Action.SET_FOLLOWER: ["set", *self._new_follower(self._saved_pair() or "nothing")],
            Action.SET_GRACE: ["set", "--grace", f"0.{300 + self._number % 100}"],
            Action.REMOVE: ["remove"],
            Action.STOP: ["stop", *TIMEOUT],
            Action.START: ["start", "--watch", "0", *TIMEOUT],
        }[action]

    def _new_pair(self) -> list[str]:
        pair = f"pair{self._number}"
        power_off = ["--power-off-script", "sh off"] if self._has_power_off else []
        return [
            "--leader-mode",
            "oneshot",
            "--leader-script",
            f"sh start {pair}",
            *self._new_follower(pair),
            *power_off,
        ]

    def _new_follower(self, pair: str) -> list[str]:
        return ["--follower-script", f"sh stop {pair} version{self._number}", "--cwd", "current"]

    def _zraft(self, *words: str) -> CompletedProcess[str]:
        print(f"      $ zraft {shlex.join(words)}", flush=True)
        done = self._cluster.run(*words, code=None)
        if done.returncode:
            print(f"      exit code {done.returncode}: {done.stderr.splitlines()[-1]}", flush=True)
        return done

    def _switch_link(self) -> None:
        release = self._place / f"release{self._number}"
        release.mkdir()
        write_script(release / "start", START_SCRIPT)
        write_script(release / "stop", STOP_SCRIPT)
        write_script(release / "off", POWER_OFF_SCRIPT)
        link = self._place / "next"
        link.symlink_to(release.name)
        link.replace(self._place / "current")

    def _kill(self, node: NodeId) -> None:
        def pids() -> set[int]:
            return {status.pid for status in self._cluster.statuses(node).values()}

        before = eventually(f"{node} answers", pids)
        self._zraft("cluster", "kill", node)
        eventually(f"{node} is back", lambda: pids() - before)

    def _stop_what_no_hook_reaches(self) -> None:
        """Do what a node asks of the operator if its hook is gone."""
        for node, status in self._cluster.statuses(*self._running).items():
            if status.condition.follower_failure != HOOK_GONE:
                continue
            for copy in self._copies():
                if copy.node == node:
                    print(f"      no hook reaches it, so removed: {copy}")
                    (self._place / "up" / str(copy)).unlink()
            self._zraft("job", "start", "--assume-stopped", node, "--watch", "0", *TIMEOUT)

    def _judge_power_offs(self, killed: NodeId | None) -> None:
        """Check that each new run of the power-off hook was needed, and end the copies of its target."""
        for node in (self._place / "powered-off").read_text().split()[self._power_offs :]:
            left = [copy for copy in self._copies() if copy.node == node]
            was_silent = node == killed or node not in self._running
            assert was_silent, f"{node} was powered off although its node is running"
            assert left, f"{node} was powered off although it had stopped its service"
            self._power_offs += 1
            for copy in left:
                print(f"      powered off, so removed: {copy}")
                (self._place / "up" / str(copy)).unlink()

    # -- facts ---------------------------------------------------------------------------------------------------------

    def _find_running(self) -> None:
        self._running = [node for node, row in self._cluster.status().items() if row["state"] != "stopped"]

    def _starts(self) -> list[str]:
        return (self._place / "started").read_text().split()

    def _saved_pair(self) -> str | None:
        found = re.search(r"\bpair\d+\b", self._cluster.file.read_text())
        return found and found[0]

    def _copies(self) -> set[Copy]:
        return {Copy(*file.name.split(".")) for file in (self._place / "up").iterdir()}

    def _allowed(self) -> Copy | None:
        if self._is_stop_strict or self._saved_pair() is None:
            return None
        return Copy(*self._starts()[-1].split("."))

    def _settle(self) -> Status:
        """Wait until the nodes agree on a leader, and all scripts that are due have run; return the leader's status."""
        return eventually(lambda: f"the step settles\n{self._status()}", self._settled_leader)

    def _settled_leader(self) -> Status | None:
        statuses = self._cluster.statuses(*self._running)
        views = {(status.leader, status.term) for status in statuses.values()}
        if len(statuses) < len(self._running) or len(views) > 1 or any(map(_is_busy, statuses.values())):
            return None
        leader = statuses.get(views.pop()[0])
        if leader is None or leader.script_lease is None:
            return None
        holders = [node for node, status in statuses.items() if status.has_job and status.condition.is_holder]
        if leader.script_lease.stop is not None or not leader.has_job or self._is_blocked(leader):
            return None if holders else leader
        run = leader.script
        has_started = run is not None and run.term == leader.term and run.state == RunState.DONE
        return leader if has_started and holders == [leader.node] else None

    def _is_blocked(self, leader: Status) -> bool:
        """Return whether the leader waits for a stop script that will keep failing, or is gone."""
        holder = leader.script_lease.power_off
        if holder is None or holder.state != HolderState.STOP_FAILED:
            return False
        if holder.failure == HOOK_GONE:
            return True
        is_broken = (self._place / "busy" / holder.node).exists()
        has_copy = any(copy.node == holder.node for copy in self._copies())
        return is_broken and has_copy and holder.node in self._running

    def _status(self, *flags: str) -> str:
        return self._cluster.run("status", *flags).stdout

    def _violation(self, error: str) -> str:
        """Return how the rule is broken now; empty if it holds."""
        copies = self._copies()
        allowed = self._allowed()
        if copies <= {allowed}:
            return ""
        status = json.loads(self._status("--json"))
        found = unnamed(copies, allowed, error, status)
        verdict = "{level}  {text}  {advice}".format_map(status["verdict"])
        return f"zraft must name the node of {_listed({*found})}, but the verdict is {verdict}" if found else ""


def _is_busy(status: Status) -> bool:
    own = status.condition
    return own is None or own.is_cleaning or (own.cleanup == Cleanup.OWED and not own.is_holder)


def _listed(copies: set[Copy]) -> str:
    return " ".join(map(str, sorted(copies))) or "nothing"


def run(place: Sandbox, seed: int, steps: int, zraft: Path | None = None, *, has_power_off: bool = False) -> None:
    """Take the steps of a seed on a new cluster; raise `AssertionError` with the line that replays a violation."""
    cluster = Cluster(place)
    flags = " --power-off" if has_power_off else ""
    if zraft is not None:
        cluster.command = [str(zraft.absolute())]
        del cluster.environment["PYTHONPATH"]
        flags += f" --zraft {shlex.quote(str(zraft))}"
    witness = Witness(cluster, has_power_off=has_power_off)
    witness.up()
    for number, step in enumerate(plan(seed, steps), 1):
        try:
            witness.take(step)
        except AssertionError as error:
            raise AssertionError(f"{error}\nreplay: {COMMAND} --seed {seed} --steps {number}{flags}") from error
    last = cluster.run("cluster", "down", code=None)  # A cleanup that has failed may not have been retried yet.
    assert last.returncode == 0 or "the service may still be up" in last.stderr, last
    place.gone(5)


def main(arguments: list[str]) -> int:
    """Run as a command; return the exit code."""
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=300)
    parser.add_argument("--zraft", type=Path, help="the command to test; by default that of this checkout")
    parser.add_argument("--power-off", action="store_true", help="set a power-off hook, and fail at a needless run")
    asked = parser.parse_args(arguments)
    if asked.steps < 1:
        parser.error("--steps: at least 1")
    place = Sandbox.with_tmp(Path(tempfile.mkdtemp(prefix="zw", dir="/tmp")).resolve())
    began = time.monotonic()
    try:
        run(place, asked.seed, asked.steps, asked.zraft, has_power_off=asked.power_off)
    except AssertionError as error:
        print(f"FAILED: {error}\nlogs and copies: {place.path}")
        return 1
    finally:
        place.clear()
    shutil.rmtree(place.path)
    print(f"the rule held for {asked.steps} steps ({time.monotonic() - began:.0f} s, seed {asked.seed})")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
