"""The node process: it serves clients, stops cleanly, and refuses an invalid setup with one line."""

import contextlib
import os
import pwd
import re
import resource
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import zmq

from tests.node.node_rig import NodeProcess, NodeRig
from tests.support.awaiting import alive, eventually
from tests.support.directories import remove_at_once
from tests.support.executables import write_script
from tests.support.sandbox import ROOT, children
from zraft.machines.kv.commands import Get, Put, decode_entry, encode
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.wal import Storage
from zraft.wire.requests import Batch, Commands, Hello, OpenSession, Outcome, Queries, RecentEvents

pytestmark = pytest.mark.processes
Make = Callable[..., NodeRig]


LAST_SYNC_FAILS = """
import errno, os, sys
from zraft.storage import segments
segments.SETTLE_MS = 1e9  # The slot for the last write is written only when the node stops.
_sync = os.fdatasync
def _fdatasync(descriptor):
    _sync(descriptor)
    if os.path.exists(os.environ["FAILS"]):
        raise OSError(errno.EIO, os.strerror(errno.EIO))
os.fdatasync = _fdatasync
"""
NO_IDLE_FLUSH = """
from zraft.replica import commit_record
from zraft.storage import segments
commit_record.FLUSH_MS = 1e9
segments.SETTLE_MS = 0  # The slot for a write is stored before that write commits.
"""
SLOW_SYNC = """
import os, time
_sync = os.fdatasync
os.fdatasync = lambda descriptor: time.sleep(0.01) or _sync(descriptor)
"""


def put(rig: NodeRig, leader: str, session: int, sequence: int, key: bytes) -> None:
    batch = msgspec.msgpack.encode(Batch(session, sequence, "kv", [encode(Put(key, b"v"))]))
    reply = rig.ask(leader, Commands(0), batch, within_s=10)
    assert reply is not None and reply.outcome == Outcome.DONE


def the_one_line(node: NodeProcess) -> str:
    """Return the error message of a node that refused to start: one line, without a traceback."""
    (line,) = node.said()
    assert line.startswith("zraft: ")
    return line.removeprefix("zraft: ")


# -- it serves ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["ipc", "tcp", "tcp6"])
def test_three_nodes_serve(rig: Make, kind: str) -> None:
    three = rig(kind=kind)
    leader = three.up()
    for id in three.ids:
        hello = three.ask(id, Hello(0))
        assert hello is not None
        assert (hello.outcome, hello.leader, hello.result["node"]) == (Outcome.DONE, leader, id)
        assert hello.result["nodes"] == {node.id: node.client for node in three.config.nodes}
        status = three.status(id)
        assert status is not None
        assert status["role"] == ("leader" if id == leader else "follower")
        assert (status["node"], status["leader"], status["pid"]) == (id, leader, three.nodes[id].pid)
        assert status["guard_pid"] in children(status["pid"])
        assert eventually("it is healthy", lambda id=id: three.status(id)["healthy"])
    session = three.open_session(leader)
    put(three, leader, session, 1, b"k")
    found = three.ask(leader, Queries(0, "kv", [encode(Get(b"k"))]))
    assert found is not None
    entry = decode_entry(found.result[0][1:])
    assert entry is not None and entry.value == b"v"


def test_events_are_published_and_kept(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    subscriber = one.context.socket(zmq.SUB)
    subscriber.subscribe(b"n1/status")
    subscriber.connect(one.config.node("n1").events)
    assert subscriber.poll(10_000)  # A status comes every second.
    topic, _ = subscriber.recv_multipart()
    assert topic == b"n1/status"
    recent = one.ask("n1", RecentEvents(0, 1_000))
    assert recent is not None
    assert {event["kind"] for event in recent.result} >= {"role", "status", "entry", "log", "vote"}
    assert [event["data"]["role"] for event in recent.result if event["kind"] == "role"][-1] == "leader"


def test_status_is_logged_periodically(rig: Make) -> None:
    one = rig(nodes=1)
    log = one.place / "my.log"
    node = one.start("n1", "--status-every", "0.2", "--log-file", str(log))
    node.printed("status leader=n1 ")
    eventually("several lines", lambda: log.read_text().count("status leader=n1 ") >= 3)


# -- it stops ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, 130), (signal.SIGHUP, 0)])
def test_signal_stops_node_and_leaves_no_process(rig: Make, number: int, code: int) -> None:
    one = rig(nodes=1)
    one.up()
    node = one.nodes["n1"]
    guard = one.status("n1")["guard_pid"]
    began = time.monotonic()
    node.signal(number)
    assert node.ended() == code
    assert time.monotonic() - began < 3
    assert node.said() == []
    assert not alive(guard)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_stopping_leader_transfers_leadership(rig: Make, number: int) -> None:
    three = rig()
    leader = three.up()
    term = three.status(leader)["term"]
    three.nodes[leader].signal(number)
    assert three.nodes[leader].ended(5) == 0
    other = three.settled()
    assert other != leader
    assert three.status(other)["term"] == term + 1
    assert "told to take over" in three.nodes[leader].printed("leadership transfer to ")


def test_stopping_leader_votes_for_its_successor(rig: Make) -> None:
    """Of two nodes, the successor needs that vote. So does one of three while the third is still connecting."""
    two = rig(nodes=2)
    (two.place / "sitecustomize.py").write_text(SLOW_SYNC)
    for id in two.ids:
        two.start(id, PYTHONPATH=f"{two.place}:{ROOT}")
    leader = two.settled()
    (successor,) = set(two.ids) - {leader}
    term = two.status(leader)["term"]
    two.nodes[leader].signal(signal.SIGTERM)
    assert two.nodes[leader].ended() == 0
    two.nodes[successor].printed(f"elected leader in term {term + 1}: votes of n1, n2")


def test_all_nodes_can_stop_together(rig: Make) -> None:
    three = rig()
    three.up()
    began = time.monotonic()
    for node in three.nodes.values():
        node.signal(signal.SIGTERM)
    assert [node.ended() for node in three.nodes.values()] == [0, 0, 0]
    assert time.monotonic() - began < 5


def scripts(rig: NodeRig, text: str) -> dict[str, object]:
    return {**rig.document["hooks"], "leader": str(write_script(rig.place / "leader.sh", text))}


def runs_script(rig: NodeRig, text: str) -> int:
    """Start one node with that leader script; return the pid of the script, which is also its process group."""
    rig.document["hooks"] = scripts(
        rig, f"echo $$ > {rig.place}/script.tmp; mv {rig.place}/script.tmp {rig.place}/script; {text}"
    )
    rig.write()
    rig.up()
    return int(eventually("the script runs", lambda: (path := rig.place / "script").exists() and path.read_text()))


def test_stop_ends_the_script_first(rig: Make) -> None:
    one = rig(nodes=1)
    script = runs_script(one, "exec sleep 1000")
    one.nodes["n1"].signal(signal.SIGTERM)
    assert one.nodes["n1"].ended() == 0
    assert not alive(script)


def test_stubborn_script_delays_stop_by_grace_period(rig: Make) -> None:
    one = rig(nodes=1)
    one.document["hooks"]["stop_grace_ms"] = one.document["hooks"]["grace_ms"]
    script = runs_script(one, "trap '' TERM; while :; do sleep 1; done")
    began = time.monotonic()
    one.nodes["n1"].signal(signal.SIGTERM)
    assert one.nodes["n1"].ended() == 0
    assert time.monotonic() - began < 3
    assert not alive(script)


def test_second_signal_does_not_wait_for_script(rig: Make) -> None:
    """The script may take a minute to clean up. After a second signal the node exits, and the guard ends the script."""
    alone = rig(nodes=3)
    follower = str(write_script(alone.place / "follower.sh", "trap '' TERM; echo pid $$; while :; do sleep 1; done"))
    alone.document["hooks"] = {"follower": follower, "grace_ms": 1_000, "timeout_ms": 60_000}
    alone.write()
    node = alone.start("n1")
    script = int(node.printed("| pid ").rpartition(" ")[2])
    node.signal(signal.SIGTERM)
    node.printed("stopping on SIGTERM")
    with pytest.raises(subprocess.TimeoutExpired):
        node.ended(0.3)
    node.signal(signal.SIGTERM)
    assert node.ended(0.8) == 0
    eventually("the guard has ended the script, and itself", lambda: not alone.left(), within_s=5)
    assert not alive(script)


def test_killed_node_leaves_no_guard_or_script(rig: Make) -> None:
    one = rig(nodes=1)
    script = runs_script(one, "trap '' TERM; sleep 1000 & while :; do wait; done")
    guard = one.status("n1")["guard_pid"]
    sleeper = eventually("its child runs", lambda: [pid for pid in children(script) if _is_sleep(pid)])
    family = [guard, script, *sleeper]
    one.nodes["n1"].signal(signal.SIGKILL)
    one.nodes["n1"].ended()
    eventually("all have exited", lambda: not any(alive(pid) for pid in family), within_s=2)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs a script as another user")
def test_script_that_changes_its_user_is_reported(rig: Make) -> None:
    """Without CAP_KILL, a node may not end a process of another user: as if its script had used sudo."""
    one = rig(nodes=1)
    script = {"run": ["/bin/sh", "-c", "exec sleep 60"], "user": "nobody", "cwd": "/", "on_failure": "ignore"}
    one.document["hooks"] = {"leader": script, "grace_ms": 300, "stop_grace_ms": 300, "timeout_ms": 60_000}
    one.write()
    node = one.start("n1", wrapper=("setpriv", "--bounding-set=-kill"))
    line = node.printed("this node may not end process ")
    assert " ERROR " in line
    warning = re.search(r"this node may not end process (\d+) \(sleep, user (\d+)\), which a hook .*", line)
    assert warning is not None and int(warning[2]) == pwd.getpwnam("nobody").pw_uid
    assert warning[0] in one.status("n1")["warnings"]
    guard = one.status("n1")["guard_pid"]
    node.signal(signal.SIGTERM)
    assert node.ended() == 0, "it waits for a process that cannot be ended"
    assert alive(guard)
    os.kill(int(warning[1]), signal.SIGKILL)
    eventually("the guard ends after the process", lambda: not alive(guard))


def test_killed_guard_stops_node_with_message(rig: Make) -> None:
    one = rig(nodes=1)
    script = runs_script(one, "exec sleep 1000")
    os.kill(one.status("n1")["guard_pid"], signal.SIGKILL)
    node = one.nodes["n1"]
    assert node.ended() == 1
    assert the_one_line(node) == "the guard ended by itself; without it no hook may run, so this node has stopped"
    eventually("the script has gone too", lambda: not alive(script), within_s=2)


def test_paused_node_continues_as_follower(rig: Make) -> None:
    three = rig()
    leader = three.up()
    paused = three.nodes[leader]
    paused.signal(signal.SIGSTOP)
    others = [id for id in three.ids if id != leader]

    def led_by_another() -> bool:
        return all((status := three.status(id)) and status["leader"] in others for id in others)

    eventually("another leads", led_by_another)
    paused.signal(signal.SIGCONT)
    assert three.settled() in others
    assert paused.process.poll() is None


# -- it refuses --------------------------------------------------------------------------------------------------------


def test_data_directory_in_use_is_refused(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    for end in ("peer", "client", "events"):
        one.document["nodes"][0][end] = f"ipc://other.{end}"
    one.write()
    second = one.start("n1")
    assert second.ended() == 2
    assert f"data directory {one.place}/data/n1 is in use by another process" in the_one_line(second)


@pytest.mark.parametrize("code", [0, 1])
def test_exit_code_tells_whether_the_follower_hook_has_stopped_the_job(rig: Make, code: int) -> None:
    hooks = {
        "leader": {"run": ["/bin/sh", "-c", "touch up; exec sleep 600"]},
        "follower": {"run": ["/bin/sh", "-c", f"test ! -e up || exit {code}"]},
    }
    one = rig(nodes=1, hooks=hooks)
    one.up()
    eventually("the job runs", (one.place / "up").exists)
    one.nodes["n1"].signal(signal.SIGTERM)
    assert one.nodes["n1"].ended() == code
    assert ("may still be up on n1, because its follower hook failed" in "".join(one.nodes["n1"].said())) == bool(code)


def test_node_stops_when_its_data_directory_is_removed(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    remove_at_once(one.place / "data" / "n1")
    assert one.nodes["n1"].ended() == 5
    said = one.nodes["n1"].said()  # A guard that was still starting writes a line too, before or after the node.
    assert any(f"{one.place}/data/n1 was removed while in use" in line for line in said), said


@pytest.mark.parametrize(("kind", "end"), [("ipc", "client"), ("tcp", "peer")])
def test_endpoint_in_use_is_refused(rig: Make, kind: str, end: str) -> None:
    two = rig(kind=kind, nodes=2)
    two.start("n1").printed("node n1 started")
    two.document["nodes"][1][end] = two.document["nodes"][0][end]
    # As if the file of the second node were another one: within one file this mistake is found before.
    two.document["nodes"][0][end] = two.document["nodes"][0][end] + ("0" if kind == "ipc" else "")
    if kind == "tcp":
        two.document["nodes"][0][end] = "tcp://127.0.0.1:1"
    two.write()
    second = two.start("n2")
    assert second.ended() == 2
    line = the_one_line(second)
    assert getattr(two.config.node("n2"), end) in line
    assert "in use by another process" in line


def test_foreign_data_directory_is_refused(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    one.nodes["n1"].signal(signal.SIGTERM)
    one.nodes["n1"].ended()
    one.document["cluster"] = {"name": "another"}
    one.write()
    node = one.start("n1")
    assert node.ended() == 5
    assert f"{one.place}/data/n1" in the_one_line(node)


def test_damaged_data_directory_is_refused(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    session = one.open_session("n1")
    for number in range(1, 21):
        put(one, "n1", session, number, b"k%d" % number)
    one.nodes["n1"].signal(signal.SIGTERM)
    one.nodes["n1"].ended()
    segment = max((one.place / "data/n1").iterdir(), key=lambda path: path.stat().st_size)
    content = bytearray(segment.read_bytes())
    spot = content.index(b"k10")
    content[spot] ^= 0xFF
    segment.write_bytes(content)
    node = one.start("n1")
    assert node.ended() == 5
    assert str(segment.parent) in the_one_line(node)


def test_missing_script_is_refused(rig: Make) -> None:
    one = rig(nodes=1)
    one.document["hooks"]["leader"] = str(one.place / "missing.sh")
    one.write()
    node = one.start("n1")
    assert node.ended() == 2
    assert f"{one.place}/missing.sh" in the_one_line(node)


def test_unlisted_node_is_refused(rig: Make) -> None:
    one = rig(nodes=2)
    node = one.start("n9")
    assert node.ended() == 2
    assert the_one_line(node).endswith("there is no node 'n9' in it; its nodes are n1, n2")


def test_open_socket_directory_is_refused(rig: Make, place: Path) -> None:
    one = rig(nodes=1)
    shared = place / "shared"
    shared.mkdir()
    shared.chmod(0o777)
    one.document["nodes"][0]["client"] = f"ipc://{shared}/c"
    one.write()
    node = one.start("n1")
    assert node.ended() == 2
    assert f"chmod 700 {shared}" in the_one_line(node)


def test_refused_node_leaves_no_guard(rig: Make) -> None:
    one = rig(nodes=1)
    one.up()
    running: list[int] = []

    def all_run() -> bool:
        running[:] = one.left()
        return len(running) == 3

    eventually("the node runs, with its guard and a keeper that is ready", all_run)
    second = one.start("n1")
    assert second.ended() == 2
    eventually("its guard has gone", lambda: one.left() == running, within_s=2)


def _is_sleep(pid: int) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"sleep")
    return False


def test_last_leader_runs_its_follower_script_at_stop(rig: Make, place: Path) -> None:
    ran = place / "ran"
    write_script(place / "role.sh", f'echo "$1" >> {ran}')
    script = str(place / "role.sh")
    one = rig(nodes=1, hooks={"leader": script, "follower": script, "grace_ms": 300, "timeout_ms": 2_000})
    node = one.start("n1")
    eventually("the leader script has run", lambda: ran.exists() and ran.read_text().endswith("leader\n"))
    node.signal(signal.SIGTERM)
    node.printed("stopping on SIGTERM")
    node.signal(signal.SIGUSR1)
    assert node.ended() == 0
    assert ran.read_text().split()[-1] == "follower"


def test_leader_without_disk_space_runs_its_follower_script(rig: Make, place: Path) -> None:
    """What a leader script of the mode oneshot has done must be undone, also when the node fails."""
    ran = place / "ran"
    write_script(place / "role.sh", f'echo "$1 $ZRAFT_NODE" >> {ran}')
    leads = {"run": str(place / "role.sh"), "mode": "oneshot", "timeout_ms": 2_000}
    follows = {"run": str(place / "role.sh"), "timeout_ms": 2_000}
    three = rig(hooks={"leader": leads, "follower": follows, "grace_ms": 300})
    three.up()
    lines = lambda: ran.read_text().splitlines() if ran.exists() else []
    leaders = lambda: [line.split()[1] for line in lines() if line.startswith("leader ")]
    leader = eventually("a leader script has run", leaders)[-1]
    before = len(lines())
    resource.prlimit(three.nodes[leader].pid, resource.RLIMIT_FSIZE, (1, 1))
    three.ask(leader, OpenSession(1))  # The node tries to write it, and gives no answer.
    assert three.nodes[leader].ended() == 5, three.nodes[leader].said()
    eventually("another leader runs its script", lambda: any(line[:6] == "leader" for line in lines()[before:]))
    ran_before = " ".join(lines()[before:]).partition("leader")[0]
    assert f"follower {leader}" in ran_before, "the old leader cleans up before the new one starts"


def test_clean_stop_stores_the_commit_index(rig: Make) -> None:
    one = rig(nodes=1)
    (one.place / "sitecustomize.py").write_text(NO_IDLE_FLUSH)
    node = one.start("n1", PYTHONPATH=f"{one.place}:{ROOT}")
    put(one, "n1", one.open_session(one.settled()), 1, b"k")
    committed = one.status("n1", within_s=10)["commit_index"]
    node.signal(signal.SIGTERM)
    assert node.ended() == 0
    with contextlib.closing(OsFileSystem(one.config.data_directory("n1"))) as fs:
        storage = Storage.open(fs, cluster_id=one.config.cluster_id, node="n1", segment_bytes=1 << 16, new_disk_id=str)
        with contextlib.closing(storage):
            assert storage.recovered.committed.index >= committed


def test_failure_of_last_sync_is_reported(rig: Make) -> None:
    one = rig(nodes=1)
    (one.place / "sitecustomize.py").write_text(LAST_SYNC_FAILS)
    order = one.place / "fails"
    path = f"{one.place}:{Path(__file__).parents[2]}"
    node = one.start("n1", PYTHONPATH=path, FAILS=str(order))
    leader = one.settled()
    put(one, leader, one.open_session(leader), 1, b"k")
    order.touch()
    node.signal(signal.SIGTERM)
    assert node.ended() == 5
    line = the_one_line(node)
    assert line.startswith(f"cannot write {one.config.data_directory('n1')}")
    assert "Input/output error; find the cause" in line
