"""Features of HTTP consensus services with a monitor and role scripts: one test per feature, through the commands."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.cli.command_process import Process
from tests.replica.virtual_cluster import VirtualCluster
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.sandbox import ZRAFT
from zraft import Client, config, errors
from zraft.config.schema import OPTIONS
from zraft.raft.messages import RequestVote
from zraft.raft.types import EntryId

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

ROOT = Path(__file__).parents[2]
NODES = ["n1", "n2", "n3"]


def leader(app: Cluster) -> str:
    return json.loads(app.run("leader", "--json").stdout)["leader"]


def hand_over(app: Cluster) -> tuple[str, str]:
    """Transfer leadership; return the old and the new leader."""
    before = leader(app)
    after = NODES[(NODES.index(before) + 1) % 3]
    app.run("leader", "--transfer", after)
    return before, after


def test_status_has_a_row_per_node(app: Cluster) -> None:
    answer = json.loads(app.run("status", "--json", ZRAFT_APP_NAME="shop").stdout)
    assert answer["cluster"] == "shop"
    assert [row["node"] for row in answer["nodes"]] == NODES
    assert {"endpoint", "role", "term", "uptime_s"} <= answer["nodes"][0].keys()
    assert sorted(row["role"] for row in answer["nodes"]) == ["follower", "follower", "leader"]
    _, *table = app.run("status", "--wide").stdout.splitlines()
    table = table[not table[0].startswith("NODE") :]
    assert table[0].split()[:4] == ["NODE", "ENDPOINT", "ROLE", "TERM"]
    assert [line.split()[0] for line in table[1:4]] == NODES
    with Client(app.directory / "cluster.yaml") as client:
        statuses = client.status()
    assert {name: status.role for name, status in statuses.items() if status is not None} == {
        row["node"]: row["role"] for row in answer["nodes"]
    }


def test_errors_have_one_format(app: Cluster) -> None:
    """Commands print one line that starts with ``zraft:`` and have documented exit codes; Python has exceptions."""
    for code, words in ((1, ("kv", "get", "missing")), (2, ("kv", "put", "", "x")), (2, ("status", "n9"))):
        app.run(*words, code=code)
    assert app.run("kv", "get", "k", "--config", "/no/such/file", code=2).stderr.startswith("zraft: /no/such/file: ")
    with Client(app.directory / "cluster.yaml") as client, pytest.raises(errors.InvalidRequest, match="empty"):
        client.kv.put("", b"")
    kinds = (errors.NotFound, errors.InvalidRequest, errors.Unavailable, errors.OutcomeUnknown, errors.StorageError)
    assert [kind.exit_code for kind in kinds] == [1, 2, 3, 4, 5]


def test_role_scripts_run_at_start_and_at_each_change(app: Cluster) -> None:
    """A plain script without any use of zraft works."""
    ran = app.place / "ran"

    def runs() -> list[str]:
        return ran.read_text().splitlines()

    eventually("each node has begun as a follower", lambda: {f"follower {name}" for name in NODES} <= set(runs()))
    eventually("the leader has run the leader script", lambda: f"leader {leader(app)}" in runs())
    count = len(runs())
    before, after = hand_over(app)
    eventually("both have changed roles", lambda: sorted(runs()[count:]) == [f"follower {before}", f"leader {after}"])


def test_old_variable_names_work_in_env_file(app: Cluster) -> None:
    """The cluster was started with a ``.env`` file."""
    status = app.run("status", "n1").stdout
    _, upper = map(int, re.search(r"election timeout +(\d+)/(\d+) ms", status).groups())  # type: ignore[union-attr]
    assert 500 <= upper <= 900
    events = app.run("events", "--json", "--node", "n1", ZRAFT_APP_NAME="shop").stdout
    assert {event["cluster"] for event in json.loads(events)} == {"shop"}
    file = app.directory / "cluster.yaml"
    for name, value, key in (
        ("HEARTBEAT_REPEAT_MILLIS", "60", "heartbeat.interval_ms"),
        ("ELECTION_TIMEOUT_LOWER_MILLIS", "600", "election.timeout_lower_ms"),
        ("REFRESH_RATE_MILLIS", "70", "monitor.refresh_ms"),
        ("LOGGING", "ERROR", "log.level"),
    ):
        section, option = key.split(".")
        loaded = config.load(file, env={f"ZRAFT_{name}": value})
        assert str(getattr(getattr(loaded, section), option)) == value
    paths = {"ZRAFT_SCRIPT_LEADER_PATH": "/bin/true", "ZRAFT_SCRIPT_FOLLOWER_PATH": "/bin/false"}
    hooks = config.load(file, env=paths).hooks
    assert (hooks.leader.run, hooks.follower.run) == (("/bin/true",), ("/bin/false",))
    assert {"ZRAFT_" + option.replace(".", "_").upper() for option in OPTIONS} <= set(config.VARIABLES)


def test_json_log_lines_have_all_fields(app: Cluster) -> None:
    """Each line has level, UTC time, node, role and term; votes and changes of term and leader are logged."""
    hand_over(app)
    records = [
        json.loads(line) for name in NODES for line in (app.directory / "log" / f"{name}.log").read_text().splitlines()
    ]
    assert {frozenset(record) for record in records} == {
        frozenset(("time", "level", "node", "role", "term", "message"))
    }
    assert all(re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", record["time"]) for record in records)
    assert {record["level"] for record in records} >= {"DEBUG", "INFO"}, "ZRAFT_LOGGING=DEBUG"
    assert {record["role"] for record in records} >= {"leader", "follower"}
    said = "\n".join(record["message"] for record in records)
    for words in (
        "vote requested for term",
        "vote granted to",
        "elected leader in term",
        "term update: ",
        "following leader ",
    ):
        assert words in said


def test_json_log_has_rejected_votes_and_lost_heartbeats() -> None:
    """In virtual time, two candidates ask the same voter, and a leader is isolated."""
    cluster = VirtualCluster().start()
    voter = cluster["n3"]
    for candidate in ("n1", "n2"):
        disk_id = cluster[candidate].disk.storage.disk_id
        voter.hear(candidate, RequestVote(term=1, last=EntryId(0, 0), transfer=False, disk_id=disk_id))
    cluster.run(10)
    assert ("INFO", "vote refused to n2 in term 1: voted for n1") in voter.lines
    old = cluster.settled()
    cluster.isolate(old.id)
    cluster.run(800)
    assert any(
        level == "WARNING" and line.startswith("no quorum answered heartbeat round ") for level, line in old.lines
    )


def test_monitor_keeps_row_of_stopped_node(app: Cluster) -> None:
    """On a terminal the table is redrawn while a node is stopped."""
    down = next(name for name in NODES if name != leader(app))
    monitor = Process(cwd=app.place, terminal=(100, 30), XDG_RUNTIME_DIR=str(app.place))
    try:
        monitor.until(lambda text: all(name in text for name in NODES) and "leader" in text, "the table")
        app.control_line("stop", down)
        monitor.text = ""
        monitor.until(lambda text: re.search(rf"{down} +(\x1b\S*)?stopped", text) is not None, "its row")
        assert down in app.run("monitor", "--once").stdout
    finally:
        app.control_line("start", down)
        monitor.end()
        monitor.close()
    assert app.leader() in NODES


def test_three_nodes_obey_cluster_commands(app: Cluster) -> None:
    assert [row["state"] for row in app.status().values()] == ["running"] * 3
    other = next(name for name in NODES if name != leader(app))
    for verb, says in (
        ("pause", "paused"),
        ("resume", "resumed"),
        ("kill", "killed"),
        ("stop", "stopped"),
        ("start", "started"),
    ):
        assert says in app.control_line(verb, other)
        if verb == "kill":
            eventually("it is started again", lambda: app.status()[other]["role"] == "follower")
    assert app.leader() in NODES


def test_log_entries_are_kept(app: Cluster) -> None:
    """The log of a node survives SIGKILL."""
    app.run("kv", "put", "kept", "1")
    name = next(name for name in NODES if name != leader(app))
    before = _log(app, name)
    app.control_line("kill", name)
    eventually("it is back", lambda: app.status()[name]["role"] == "follower")
    assert before <= _log(app, name)


def _log(app: Cluster, name: str) -> set[tuple[int, int]]:
    answer = json.loads(app.run("status", name, "--log", "1000", "--json").stdout)
    (row,) = answer["nodes"]
    return {(entry["index"], entry["term"]) for entry in row["log"]}


def roles(text: str) -> list[str]:
    """Return who took over leadership, of what the monitor has printed as JSON."""
    records = [json.loads(line) for line in text.splitlines() if line.endswith("}")]
    return [each["node"] for each in records if (each["kind"], each["data"].get("role")) == ("role", "leader")]


def test_monitor_shows_new_leader_at_once(app: Cluster) -> None:
    """A change of leader is printed as an event, not at the next refresh."""
    monitor = Process("--json", "--tail", "0", cwd=app.place, XDG_RUNTIME_DIR=str(app.place))
    try:
        monitor.until(lambda text: "status" in text, "the first event")
        _, after = hand_over(app)
        took_over = '"kind":"role","data":{"role":"leader","term"'
        monitor.until(lambda text: took_over in text, f"that {after} leads")
    finally:
        assert monitor.end()[0] == 0
        monitor.close()


def test_command_writes_leader_address_to_nginx_file(app: Cluster) -> None:
    """``leader --watch`` runs any program; `scripts/examples/nginx` is a complete example."""
    place = app.place / "upstream.conf"
    script = f'echo "server ${{ZRAFT_LEADER_ENDPOINT##*/}}; # term $ZRAFT_TERM" > {place}'
    watch = subprocess.Popen(
        [*ZRAFT, "leader", "--watch", "--", "sh", "-c", script],
        cwd=app.place,
        env=app.environment,
        stdout=subprocess.DEVNULL,
    )
    try:
        for _ in range(2):
            name = leader(app)
            eventually(f"{name} is written", lambda: place.exists() and f"server {name}.client;" in place.read_text())  # noqa: B023
            hand_over(app)
    finally:
        watch.terminate()
        assert watch.wait(PATIENCE_S) == 0
    assert (ROOT / "scripts" / "examples" / "nginx" / "follow-leader").is_file()
