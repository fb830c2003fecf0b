"""What the supervisor records about the processes of its nodes, also if it was killed with them."""

import os
from pathlib import Path

import pytest

from tests.support.awaiting import eventually
from zraft import config
from zraft.client.observe.event_log import Past, completed
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.supervisor import process_log
from zraft.supervisor.process_log import LOST, ProcessLog, ProcessLogReader, recorded_events
from zraft.wire.events import Event, as_json

FILE = """
cluster: {id: "00000000000000aa"}
nodes: [{id: n1, peer: "ipc://p", client: "ipc://c", events: "ipc://e"}]
log: {directory: log}
"""


@pytest.fixture
def settings(tmp_path: Path) -> Config:
    file = tmp_path / "cluster.yaml"
    file.write_text(FILE)
    return config.load(file, env={})


def told(settings: Config) -> list[tuple[str, str, str]]:
    return [(event.node, event.data["what"], event.data.get("reason", "")) for event in recorded_events(settings)]


def test_record_is_read_while_it_grows(settings: Config) -> None:
    reader = ProcessLogReader(settings)
    assert reader.past() == [] and reader.new() == []
    log = ProcessLog(settings, pytest.fail)
    log.add("n1", "started")
    log.add("n1", "ended", "killed by SIGKILL")
    log.close()
    assert told(settings) == [("n1", "started", ""), ("n1", "ended", "killed by SIGKILL")]
    assert [event.data["what"] for event in reader.new()] == ["started", "ended"]
    reader.close()


def test_end_with_the_supervisor_is_recorded_by_the_next_one(settings: Config) -> None:
    log = ProcessLog(settings, pytest.fail)
    for node, what in (("n1", "started"), ("n2", "started"), ("n2", "stopped")):
        log.add(node, what)
    log.close()
    path = process_log.path_of(settings)
    last_ms = int(path.stat().st_mtime * 1_000) + 60_000
    os.utime(path, (last_ms / 1_000, last_ms / 1_000))  # The last sign of life, before the power failed.
    ProcessLog(settings, pytest.fail).close()
    assert told(settings)[3:] == [("n1", "ended", LOST)], "n2 had stopped before"
    assert abs(recorded_events(settings)[-1].wall_ms - last_ms) <= 1
    ProcessLog(settings, pytest.fail).close()
    assert len(told(settings)) == 4


def test_removed_nodes_stay_in_the_history(settings: Config) -> None:
    log = ProcessLog(settings, pytest.fail)
    log.add("n1", "started")
    log.add("n9", "ended", "killed by SIGKILL")
    log.close()
    events = settings.data_directory("n9") / "events"
    events.mkdir(parents=True)
    own = Event(1, "zraft", "n9", "b" * 16, 1, 5, 1, None, "stopping", {"reason": "shutdown"})
    (events / "events-1.jsonl").write_bytes(as_json(own) + b"\n")
    records, nothing = LocalRecords(settings), Past([], [], [])
    assert [event.node for event in completed(nothing, records, ["n1"], [], 0).events()] == ["n9", "n1", "n9", "n1"]
    assert [event.node for event in completed(nothing, records, ["n9"], [], 0).events()] == ["n9", "n9"]
    assert [event.node for event in completed(nothing, records, [], [], 0).events()] == []


def test_unwritable_record_does_not_stop_the_supervisor(settings: Config) -> None:
    Path(settings.log.directory).write_text("in the way")
    warnings: list[str] = []
    log = ProcessLog(settings, warnings.append)
    log.add("n1", "started")
    log.close()
    assert len(warnings) == 1 and "cannot be written" in warnings[0]
    assert told(settings) == []


def test_signs_of_life_go_on(settings: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process_log, "MARK_EVERY_S", 0.01)
    log = ProcessLog(settings, pytest.fail)
    path = process_log.path_of(settings)
    os.utime(path, (1, 1))
    eventually("a new time of the file", lambda: path.stat().st_mtime > 1_000)
    log.close()
