"""``zraft status`` with nodes that answer, do not answer or send malformed answers; how commands find their cluster."""

import json
import subprocess
import time
from pathlib import Path

import msgspec
import pytest

import zraft
from tests.cli.whole_command import run_short
from zraft.cli.common import target as find
from zraft.cli.common.status_text import block, table
from zraft.cli.status import as_json
from zraft.client.transport import status as statuses
from zraft.wire.requests import Status, StatusRequest
from zraft.wire.script_lease import ScriptRun

pytestmark = pytest.mark.processes

KEYS = [
    "node", "endpoint", "role", "term", "leader", "voted_for", "commit_index", "last_applied", "last_index",
    "election_timer_ms", "election_timeout_ms", "healthy", "uptime_s", "pid",
    "version", "python", "feature_level", "http", "warnings", "store_bytes", "store_bytes_max", "secrets",
    "machines", "host", "sync_ms", "starved_ms", "unconnected", "floating_ips", "unrecorded", "generation", "stays_out",
    "priority", "drained", "fitness", "fitness_reason", "host_loss_ms", "readiness", "script_command", "script_pid",
    "script_restarts",
]  # fmt: skip


def run(*arguments: str, cwd: Path, **more: str) -> subprocess.CompletedProcess[str]:
    return run_short("status", *arguments, cwd=cwd, **more)


def test_status_json_has_documented_keys_and_all_nodes(start, cluster_file):
    start("n1")
    start("n2").silent = True
    done = run("--json", "--config", str(cluster_file), cwd=Path("/"))
    assert (done.returncode, done.stderr) == (0, "")
    answer = json.loads(done.stdout)
    assert list(answer) == ["cluster", "nodes", "office", "verdict", "differences"] and answer["cluster"] == "watched"
    assert answer["verdict"]["level"] == "NO LEADER" and not answer["verdict"]["serves"]
    assert [list(node) for node in answer["nodes"]] == [KEYS] * 3
    first, second, third = answer["nodes"]
    endpoint = f"ipc://{cluster_file.parent}/n1.c"
    assert list(first.values()) == [
        "n1",
        endpoint,
        "leader",
        3,
        "n1",
        "n1",
        8,
        8,
        9,
        120,
        731,
        True,
        12.5,
        4_321,
        "",
        "",
        0,
        None,
        [],
        None,
        None,
        [],
        {},
        None,
        0,
        0,
        [],
        None,
        [],
        None,
        False,
        *[None] * 9,
    ]
    for node, name in ((second, "n2"), (third, "n3")):
        assert (node["node"], node["endpoint"], node["healthy"]) == (
            name,
            f"ipc://{cluster_file.parent}/{name}.c",
            False,
        )
        assert [node[key] for key in KEYS if key not in ("node", "endpoint", "healthy")] == [None] * (len(KEYS) - 3)


@pytest.mark.alone
def test_first_round_with_paused_nodes_takes_under_a_second(start, watched):
    start("n1")
    start("n2").silent = True
    start("n3").silent = True
    begin = time.monotonic()
    answers = statuses.ask_statuses(watched, ["n1", "n2", "n3"])
    assert time.monotonic() - begin < 0.9
    assert [answer is not None for answer in answers.values()] == [True, False, False]


def test_status_table_is_aligned_and_ends_with_warnings(start, cluster_file):
    for name in ("n1", "n2"):
        start(name)
    done = run("--wide", "--config", str(cluster_file), cwd=Path("/"))
    where = cluster_file.parent
    assert done.stdout.splitlines() == [
        "DEGRADED  Leader: n1. 2 of 3 nodes up; one more failure loses quorum.",
        "    n3 is unreachable. Check its host.",
        f"NODE  ENDPOINT{' ' * (len(str(where)) + 5)}ROLE      TERM  LEADER  VOTED  COMMIT  APPLIED  LAST  HEALTHY  UPTIME   PID",
        f"n1    ipc://{where}/n1.c  leader       3  n1      n1          8        8     9  yes         12s  4321",
        f"n2    ipc://{where}/n2.c  follower     3  n1      n1          8        8     9  yes         12s  4321",
        f"n3    ipc://{where}/n3.c  -            -  -       -           -        -     -  no            -     -",
        "warning: n2: the disk is slow",
    ]


def test_status_begins_with_the_verdict_and_fits_80_columns(start, cluster_file):
    for name in ("n1", "n2", "n3"):
        start(name)
    done = run("--check", "--config", str(cluster_file), cwd=Path("/"))
    lines = done.stdout.splitlines()
    assert done.returncode == 0
    assert lines[0] == "OK  Leader: n1. 3 of 3 nodes up; tolerates 1 failure."
    assert lines[1].split() == ["NODE", "ROLE", "TERM", "LEADER", "COMMIT", "APPLIED", "LAST", "HEALTHY", "UPTIME"]
    assert max(map(len, lines)) <= 80


def test_status_check_ends_with_3_unless_a_leader_serves(start, cluster_file):
    start("n1")
    for words in ((), ("--json",)):
        plain = run(*words, "--config", str(cluster_file), cwd=Path("/"))
        assert plain.returncode == 0
        checked = run(*words, "--check", "--config", str(cluster_file), cwd=Path("/"))
        assert (checked.returncode, checked.stdout) == (3, plain.stdout)
        assert checked.stderr.startswith("zraft: no leader serves: No quorum: 1 of 3 nodes up")


def test_status_of_a_node_has_the_last_output_of_its_script():
    failed = ScriptRun("failed", 3, 2_000, "exit code 32", "mount: \x1b[2J no such device")
    status = Status("n1", "ipc://n1.c", "follower", 3, "n2", None, 8, 8, 9, 120, 731, True, 12.5, 4_321, script=failed)
    assert block(status)[-1] == (
        "  job               failed, exit code 32 (term 3, 2.0s ago): mount: \\x1b[2J no such device"
    )


def test_status_table_has_each_warning_once(watched):
    status = Status("n1", "ipc://n1.c", "follower", 3, "n2", None, 8, 8, 9, 120, 731, True, 12.5, 4_321)
    warnings = {"n1": ["of two", "of one"], "n2": [], "n3": ["of two"]}
    answers = {node: msgspec.structs.replace(status, node=node, warnings=own) for node, own in warnings.items()}
    assert table(watched, answers, colour=False)[4:] == ["warning: n1 n3: of two", "warning: n1: of one"]


def test_status_table_has_colours_only_on_request(watched):
    answers = dict.fromkeys(["n1"])
    assert not any("\x1b" in line for line in table(watched, answers, colour=False))
    assert all("\x1b" in line for line in table(watched, answers, colour=True))


def test_status_of_one_node_shows_newest_entries(start, cluster_file):
    node = start("n1")
    done = run("n1", "--log", "2", "--config", str(cluster_file), cwd=Path("/"))
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [
        f"n1 ipc://{cluster_file.parent}/n1.c",
        "  healthy           yes",
        "  state             leader",
        "  term              3",
        "  leader            n1",
        "  voted for         n1",
        "  commit index      8 (applied 8, last 9)",
        "  election timeout  120/731 ms",
        "  uptime            12s (pid 4321)",
        "  version           zraft 0.1.0, Python ?",
        "  log, newest first (* committed and applied)",
        "    9@3  command     kv put a=1",
        "  * 8@3  noop        n1",
    ]
    run("n1", "--config", str(cluster_file), cwd=Path("/"))
    run("n1", "--log", "0", "--config", str(cluster_file), cwd=Path("/"))
    assert [request.log for request in node.asked] == [2, 10, 0]


def test_status_json_of_one_node_has_log_on_request(start, cluster_file):
    start("n1")
    with_log = json.loads(run("n1", "--json", "--log", "1", "--config", str(cluster_file), cwd=Path("/")).stdout)
    assert [entry["index"] for entry in with_log["nodes"][0]["log"]] == [9]
    [alone] = json.loads(run("n1", "--json", "--config", str(cluster_file), cwd=Path("/")).stdout)["nodes"]
    assert list(alone) == KEYS


def test_status_without_answers_is_exit_code_3(cluster_file):
    done = run("--config", str(cluster_file), cwd=Path("/"))
    assert done.returncode == 3
    assert len(done.stdout.splitlines()) == 6
    assert done.stderr.startswith("zraft: no node of watched answers") and done.stderr.count("\n") == 1
    one = run("n2", "--config", str(cluster_file), cwd=Path("/"))
    assert (one.returncode, one.stdout) == (3, "")
    assert one.stderr.startswith("zraft: n2 does not answer")
    as_text = run("--json", "--config", str(cluster_file), cwd=Path("/"))
    assert as_text.returncode == 3 and len(json.loads(as_text.stdout)["nodes"]) == 3


def test_status_refuses_contradicting_options(cluster_file):
    for arguments, word in ((["--log", "3"], "name the node"), (["n9"], "there is no node 'n9' in it")):
        done = run(*arguments, "--config", str(cluster_file), cwd=Path("/"))
        assert done.returncode == 2 and word in done.stderr and done.stderr.count("\n") == 1


def test_status_ignores_malformed_answer(start, watched):
    start("n1").lie = {"node": "n1"}
    answers = statuses.ask_statuses(watched, ["n1"])
    assert answers == {"n1": None}
    assert json.loads(as_json(watched, answers))["nodes"][0]["healthy"] is False


def test_status_escapes_control_characters(watched, start):
    start("n2")
    answer = statuses.ask_statuses(watched, ["n2"], 2)["n2"]
    assert answer is not None
    answer.warnings[:] = ["\x1b[2J"]
    assert "\x1b" not in "".join([*block(answer), *table(watched, {"n2": answer}, colour=False)])


class TestFindConfig:
    """Order: ``--config``, ZRAFT_CONFIG, ``.zraft/``, ``config/``; a running cluster is preferred."""

    @pytest.fixture(autouse=True)
    def here(self, tmp_path, monkeypatch) -> Path:
        monkeypatch.chdir(tmp_path)
        for name in ("ZRAFT_CONFIG", "ZRAFT_DIR"):
            monkeypatch.delenv(name, raising=False)
        return tmp_path

    @pytest.fixture
    def write(self, here, cluster_file):
        def write(path: str, *, running: bool = False) -> None:
            file = here / path
            file.parent.mkdir(exist_ok=True)
            end = cluster_file.parent if running else "/tmp/nowhere"
            file.write_text(
                f"cluster: {{name: watched}}\nnodes: [{{id: n1, peer: 'ipc://{end}/n1.p', client: 'ipc://{end}/n1.c',"
                f" events: 'ipc://{end}/n1.e'}}]\n"
            )

        return write

    def test_flag_wins_over_variable_and_variable_over_files(self, here, write, monkeypatch):
        for name in ("flag.yaml", "variable.yaml", ".zraft/cluster.yaml", "config/cluster.yaml"):
            write(name)
        monkeypatch.setenv("ZRAFT_CONFIG", "variable.yaml")
        assert find.find_config("flag.yaml").path == str(here / "flag.yaml")
        assert find.find_config(None).path == str(here / "variable.yaml")
        monkeypatch.delenv("ZRAFT_CONFIG")
        assert find.find_config(None).path == str(here / ".zraft/cluster.yaml")
        (here / ".zraft/cluster.yaml").unlink()
        assert find.find_config(None).path == str(here / "config/cluster.yaml")

    def test_missing_configuration_is_reported_with_advice(self):
        with pytest.raises(
            zraft.errors.ConfigError, match=r"no cluster here .* --dir DIR.* start a new one with zraft cluster up"
        ):
            find.find_config(None)

    def test_run_directory_is_taken_from_variable(self, here, write, monkeypatch):
        monkeypatch.setenv("ZRAFT_DIR", "other")
        with pytest.raises(zraft.errors.ConfigError, match="ZRAFT_DIR names a directory without a cluster"):
            find.find_config(None)
        write("other/cluster.yaml")
        write("config/cluster.yaml", running=True)
        assert find.find_config(None).path == str(here / "other/cluster.yaml")

    def test_stopped_cluster_is_skipped_if_the_other_one_runs(self, here, write, start, capsys):
        write(".zraft/cluster.yaml")
        write("config/cluster.yaml", running=True)
        start("n1")
        assert find.find_config(None).path == str(here / "config/cluster.yaml")
        assert capsys.readouterr().err == (
            "zraft: note: the cluster of .zraft/cluster.yaml is not running; using the cluster of config/cluster.yaml instead\n"
        )

    def test_running_cluster_in_run_directory_is_used(self, here, write, start, capsys):
        write(".zraft/cluster.yaml", running=True)
        write("config/cluster.yaml")
        start("n1")
        assert find.find_config(None).path == str(here / ".zraft/cluster.yaml")
        assert capsys.readouterr().err == ""

    def test_run_directory_is_used_if_no_cluster_runs(self, here, write, capsys):
        write(".zraft/cluster.yaml")
        write("config/cluster.yaml")
        assert find.find_config(None).path == str(here / ".zraft/cluster.yaml")
        assert capsys.readouterr().err == ""

    def test_invalid_file_under_config_is_ignored(self, here, write):
        write(".zraft/cluster.yaml")
        (here / "config").mkdir()
        (here / "config/cluster.yaml").write_text("apiVersion: v1\n")
        assert find.find_config(None).path == str(here / ".zraft/cluster.yaml")


def test_survey_sends_status_requests(start, watched):
    node = start("n1")
    statuses.ask_statuses(watched, ["n1"], 5)
    assert [type(request) for request in node.asked] == [StatusRequest]


@pytest.mark.parametrize(("timeout", "role"), [("20", "leader"), ("0.5", None)])
def test_status_asks_a_silent_node_again_within_its_timeout(start, cluster_file, timeout, role):
    start("n1").garbled = 1
    start("n2")
    start("n3")
    done = run("--json", "--timeout", timeout, "--config", str(cluster_file), cwd=Path("/"))
    assert json.loads(done.stdout)["nodes"][0]["role"] == role
