"""A node that cannot write its text log or its event file says so, until it can again."""

import shutil
import subprocess
import threading
import time
from pathlib import Path

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.networktools import needs_root_and
from tests.wire.whole_events import whole
from zraft import log_writer
from zraft.admin.job.history import _about_holes
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.cli.job.history import _about_event_files
from zraft.raft.types import Endpoints
from zraft.wire.event_reading import decoded
from zraft.wire.events import Event
from zraft.wire.requests import NO_EVENT_FILE, Status

FULL = "No space left on device"
NO_EVENTS = f"{NO_EVENT_FILE} in /data: {FULL}"
NO_LOG = f"cannot write its text log /logs/n.log: {FULL}"
MEMBERS = dict.fromkeys(("n1", "n2", "n3"), Endpoints("", "", ""))


def status(node: str, *causes: str) -> Status:
    role = "leader" if node == "n1" else "follower"
    return Status(node, "", role, 4, "n1", None, 9, 9, 9, 1, 900, True, 50.0, 1, members=MEMBERS, unrecorded=[*causes])


def test_verdict_names_the_cause_and_all_nodes() -> None:
    verdict = judge({"n1": status("n1"), "n2": status("n2", NO_LOG), "n3": status("n3", NO_EVENTS)})
    assert verdict.level is Level.DEGRADED
    assert verdict.advice == f"n2 {NO_LOG}.  n3 is losing records too. Run: zraft status"


def test_cause_is_shown_beside_another_fault() -> None:
    advice = judge({"n1": status("n1", NO_LOG), "n2": status("n2"), "n3": None}).advice
    assert advice == f"n3 is unreachable. Check its host.  n1 {NO_LOG}"


def test_history_doubts_only_nodes_without_event_file() -> None:
    statuses = [status("n1", NO_LOG), status("n2", NO_EVENTS, NO_LOG), None]
    assert _about_event_files(statuses) == [f"runs may be missing: n2 {NO_EVENTS}"]


def test_history_names_the_newest_hole_of_a_node() -> None:
    kinds = {"old": "log", "new": "log", "other": "role"}
    events = [
        Event(1, "c", "n1", "0", 1, 0, 1, None, kind, whole(kind, {"message": text})) for text, kind in kinds.items()
    ]
    assert [*_about_holes(decoded(events))] == ["runs may be missing: on n1, new (1 more: zraft events)"]


def test_idle_text_log_recovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_writer, "RETRY_S", 0.01)
    path = tmp_path / "logs" / "log"
    writer = log_writer.LogWriter(log_writer.RotatingFile(path, 1_000))
    writer.write(b"lost\n")
    eventually("the write fails", lambda: writer.error)
    path.parent.mkdir()
    eventually("the failure ends", lambda: writer.error is None)
    writer.close(5)
    assert path.read_text() == "(1 lines lost: No such file or directory)\n"


@pytest.mark.parametrize("writes", [False, True])
def test_deleted_directory_is_a_failure_until_it_is_made_again(tmp_path: Path, writes: bool) -> None:
    (directory := tmp_path / "logs").mkdir()
    writer = log_writer.LogWriter(log_writer.RotatingFile(directory / "log", 1_000))
    writer.write(b"old\n")
    writer.flush(5)
    shutil.rmtree(directory)
    if writes:
        writer.write(b"lost\n")
        writer.flush(5)
    else:
        writer.check(5)
    assert isinstance(writer.error, FileNotFoundError) and not directory.exists()
    directory.mkdir()
    writer.check(5)
    assert writer.error is None
    writer.write(b"new\n")
    writer.close(5)
    assert (directory / "log").read_text() == "(1 lines lost: No such file or directory)\n" * writes + "new\n"


def test_renamed_directory_keeps_its_log(tmp_path: Path) -> None:
    (directory := tmp_path / "logs").mkdir()
    file = log_writer.RotatingFile(directory / "log", 1_000)
    file.open()
    directory.rename(tmp_path / "moved")
    writer = log_writer.LogWriter(file)
    writer.write(b"new\n")
    writer.close(5)
    assert (tmp_path / "moved" / "log").read_text() == "new\n"


def test_hung_disk_delays_only_the_first_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = threading.Event()
    monkeypatch.setattr(log_writer.RotatingFile, "check", lambda _: answers.wait())
    writer = log_writer.LogWriter(log_writer.RotatingFile(tmp_path / "log", 1_000))
    writer.check(0.01)
    began = time.monotonic()
    writer.check(20)
    answers.set()
    writer.close(5)
    assert time.monotonic() - began < 10


@pytest.mark.processes
def test_status_names_the_mkdir_for_a_deleted_log_directory() -> None:
    with temporary_cluster("zt") as cluster:
        cluster.up(nodes=1)
        logs = cluster.directory / "log"
        shutil.rmtree(logs)
        eventually("the advice", lambda: f"mkdir -p {logs.resolve()} brings" in cluster.run("status").stdout)
        assert not logs.exists()
        logs.mkdir()
        eventually("the verdict is OK", lambda: "OK  Leader: n1" in cluster.run("status").stdout)
        assert (logs / "n1.log").exists()


@pytest.mark.processes
@needs_root_and("unshare", "mount", untested="a full disk is")
def test_full_disk_degrades_until_there_is_room() -> None:
    """After https://github.com/stellar/stellar-core/issues/2288, where the log stayed off once there was room."""
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("NO MOUNT: this root may not make a mount namespace, a full disk is not tried")
    with temporary_cluster("zt") as cluster:
        job = write_script(cluster.place / "job", "seq 100; exec sleep 600")
        cluster.up("--leader-script", job, nodes=1)
        cluster.control("down")
        logs = cluster.directory / "log"
        events = cluster.directory / "data" / "n1" / "events"
        mount = f'mount -t tmpfs -o size=256k,mode=700 none {logs}; mount --bind {logs} {events}; exec "$@"'
        up = [*cluster.command, "cluster", "up", "--leader-script", str(job)]
        cluster.in_foreground(["unshare", "--mount", "sh", "-ec", mount, "sh", *up])
        cluster.printed("cluster ready: ")
        assert "may be missing" not in cluster.run("job", "history").stderr
        filler = Path(f"/proc/{cluster.status()['n1']['pid']}/root{logs}/filler")
        with pytest.raises(OSError, match=FULL):
            filler.write_bytes(bytes(1 << 20))

        def restart_loses_records() -> bool:
            cluster.run("job", "restart", "--watch", "0")
            return len(cluster.reports()["n1"]["unrecorded"]) == 2

        eventually("both files fail", restart_loses_records)
        said = cluster.run("status").stdout
        assert "DEGRADED" in said and FULL in said
        assert f"runs may be missing: n1 {NO_EVENT_FILE}" in cluster.run("job", "history").stderr
        filler.unlink()
        eventually("the verdict is OK", lambda: "OK  Leader: n1" in cluster.run("status").stdout)
        assert "runs may be missing: on n1, events were lost" in cluster.run("job", "history").stderr
        assert "events were lost" in cluster.run("events").stdout
        assert f"lines lost: {FULL}" in filler.with_name("n1.log").read_text()
