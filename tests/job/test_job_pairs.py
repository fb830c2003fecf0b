"""What a start script has started on a real node is stopped, or a command says that it is not."""

import os
import shutil
import signal

import pytest

from tests.job.job_trials import job
from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from zraft.config.edit import with_value

pytestmark = pytest.mark.processes
START = ("--cwd", "current", "--grace", "0.3", "--leader-mode", "oneshot", "--leader-script", "sh start.sh")
PAIR = (*START, "--follower-script", "sh stop.sh")
OTHER = ("--leader-mode", "oneshot", "--leader-script", "true", "--follower-script", "true")
COPY = "../up/$ZRAFT_NODE-${PWD##*/}"
IS_TOLD = 'test "$ZRAFT_ROLE" = follower -a -n "$ZRAFT_REASON"'
"""A hook may depend on these, also when the user runs the command that zraft has printed."""


@pytest.fixture
def cluster():
    """Name the service after its directory, as Compose does it in docker/docs#14592."""
    with temporary_cluster("zp") as made:
        (made.place / "up").mkdir()
        made.environment["ZRAFT_HOOKS_TIMEOUT_MS"] = "4000"  # The lease of a dead guard lasts that much longer.
        deploy(made, "1")
        yield made


def deploy(cluster, name):
    release = cluster.place / name
    release.mkdir()
    (release / "start.sh").write_text(f"cd $(dirname $0); touch {COPY}\n")
    (release / "stop.sh").write_text(f"cd $(dirname $0); test ! -e ../busy-$ZRAFT_NODE && {IS_TOLD} && rm -f {COPY}\n")
    (cluster.place / "next").symlink_to(name)
    (cluster.place / "next").replace(cluster.place / "current")


def copies(cluster):
    return sorted(os.listdir(cluster.place / "up"))


def break_stop(cluster, node="n1"):
    busy = cluster.place / f"busy-{node}"
    busy.touch()
    return busy


def add_stop_hook(cluster):
    cluster.file.write_text(with_value(cluster.file.read_text(), ("hooks", "stop"), "/bin/true"))


def without_supervisor(cluster, *before):
    cluster.control("down")
    cluster.in_foreground([*before, *cluster.command, "node", "run", "--id", "n1", "--config", str(cluster.file)])
    eventually("the job runs", lambda: cluster.run("job", "status", code=None).returncode == 0)


def test_deployment_leaves_only_the_new_release(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    deploy(cluster, "2")
    assert job(cluster, "stop", "--strict")["doubts"] == copies(cluster) == []
    job(cluster, "start")
    assert copies(cluster) == ["n1-2"]


@pytest.mark.parametrize(
    "start",
    [
        ("--leader-mode", "oneshot", "--leader-script", "sh current/start.sh"),
        ("--leader-mode", "oneshot", "--leader-script", "cd current && sh ./start.sh"),
        ("--", "sh", "-c", "sh current/start.sh; exec sleep 600"),
    ],
)
def test_scripts_behind_a_link_agree_on_their_path(cluster, start):
    """Each script names the service after the directory of $0. The job is ready only if its check finds that name."""
    (cluster.place / "1/check.sh").write_text(f"cd $(dirname $0); test -e {COPY}\n")
    # The flag refuses a line that begins with such a path.
    others = ("--follower-script", "true && sh current/stop.sh", "--leader-check", "sh current/check.sh")
    cluster.run("cluster", "up", "--nodes", "1", "--detach", "--wait", *others, *start)
    assert copies(cluster) == ["n1-current"]
    job(cluster, "stop", "--strict")
    assert copies(cluster) == []


def test_hook_files_behind_a_link_stop_the_release_that_was_started(cluster):
    """The check finds the service by the directory of its own file, as the hooks do."""

    def deploy_files(name):
        (cluster.place / name).mkdir(exist_ok=True)
        for script, verb in {"start": "touch", "stop": "rm -f", "check": "test -e"}.items():
            write_script(cluster.place / name / script, f'cd "$(dirname "$0")"; {verb} {COPY}')
        (cluster.place / "current").unlink()
        (cluster.place / "current").symlink_to(name)

    deploy_files("1")
    hooks = ("--leader-script", "current/start", "--follower-script", "current/stop", "--leader-check", "current/check")
    cluster.up("--wait", *hooks, nodes=1)
    deploy_files("2")
    job(cluster, "restart")
    assert copies(cluster) == ["n1-2"]


def test_restart_deploys_a_release_while_a_standby_is_down(cluster):
    cluster.up("--wait", *PAIR, nodes=3)
    node = job(cluster, "status")["node"]
    cluster.control("stop", "follower")
    deploy(cluster, "2")
    assert job(cluster, "restart")["node"] == node
    assert copies(cluster) == [f"{node}-2"]
    assert "restarted by command" in cluster.run("job", "history").stdout


@pytest.mark.parametrize("nodes", [1, 3])
def test_rollback_of_a_release_with_a_broken_stop_needs_the_word_of_the_operator(cluster, nodes):
    cluster.up("--wait", *PAIR, nodes=nodes)
    deploy(cluster, "2")
    for name in ("start.sh", "stop.sh"):
        (cluster.place / "2" / name).write_text("a typo (\n")
    assert "exit code 2" in cluster.run("job", "restart", code=1).stderr
    cause = "takeover_blocked" if nodes > 1 else "run_failed"  # A single node keeps the job, and tries again.
    eventually("the failure is known", lambda: job(cluster, "status", code=1)["cause"] == cause)
    if nodes == 1:  # After the fifth try it waits 16 s, so the command below comes before a try of the next release.
        eventually("the fifth try", lambda: cluster.run("job", "logs").stdout.count("start.sh: ") >= 5, pause_s=0.5)
    deploy(cluster, "3")
    refusal = cluster.run("job", "restart", code=2 if nodes > 1 else 1).stderr
    job(cluster, *refusal.rpartition("Run: zraft job ")[2].split())
    assert [each.partition("-")[2] for each in copies(cluster)] == ["3"]
    deploy(cluster, "4")
    cluster.run("job", "restart")
    assert [each.partition("-")[2] for each in copies(cluster)] == ["4"]


def test_restart_with_a_failed_follower_hook_exits_with_1_and_leaves_no_stop(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    break_stop(cluster)
    deploy(cluster, "2")
    assert "follower hook failed on n1" in cluster.run("job", "restart", code=1).stderr
    assert copies(cluster) == ["n1-1"]
    assert cluster.run("status").stdout.startswith("FAILING")


def test_warning_of_a_cleanup_that_timed_out_outlasts_its_retry_and_the_node(cluster):
    (cluster.place / "1/stop.sh").write_text("! rm ../slow || exec sleep 600\n")
    cluster.up("--wait", *PAIR, "--follower-timeout", "2", nodes=1)
    (cluster.place / "slow").touch()
    job(cluster, "stop")
    cluster.control("restart")
    job(cluster, "start")
    assert "--follower-timeout" in cluster.run("status").stdout
    job(cluster, "restart")
    assert "--follower-timeout" not in cluster.run("status").stdout


@pytest.mark.parametrize("victims", [["pid"], ["guard_pid"], ["pid", "guard_pid"]])
def test_cleanup_after_a_crash_runs_in_the_old_release(cluster, victims):
    cluster.up("--wait", *PAIR, nodes=1)
    deploy(cluster, "2")
    row = cluster.status()["n1"]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for each in victims:
            os.kill(row[each], number)
    eventually("the new release is up", lambda: "n1-2" in copies(cluster))
    assert copies(cluster) == ["n1-2"]


def test_failed_cleanup_names_its_file_and_stays_in_its_release(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    busy = break_stop(cluster)
    deploy(cluster, "2")
    said = cluster.run("job", "stop", code=1).stderr
    assert f"{cluster.place}/1/stop.sh" in said and "stays stopped until you run: zraft job start" in said
    cluster.run("cluster", "restart", code=1)
    assert "--assume-stopped n1" in cluster.run("job", "start", code=1).stderr
    busy.unlink()
    eventually("the retry succeeds", lambda: copies(cluster) == ["n1-2"], 60)
    job(cluster, "stop")
    assert copies(cluster) == []


def test_cleanup_follows_the_link_if_its_release_is_gone(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    deploy(cluster, "2")
    shutil.rmtree(cluster.place / "1")
    job(cluster, "stop")
    assert f"{cluster.place}/1 is gone" in cluster.run("job", "logs").stdout


@pytest.mark.parametrize("change", [("set", *OTHER), ("remove",)])
def test_change_names_a_failed_follower_hook_and_keeps_it_in_its_release(cluster, change):
    cluster.up("--wait", *PAIR, nodes=1)
    busy = break_stop(cluster)
    deploy(cluster, "2")
    assert f"{cluster.place}/1/stop.sh" in cluster.run("job", *change, code=1).stderr
    busy.unlink()
    eventually("the retry succeeds", lambda: copies(cluster) == [], 60)


@pytest.mark.parametrize("is_switched", [False, True])
def test_repair_of_the_follower_script_reaches_the_service_in_its_release(cluster, is_switched):
    cluster.up("--wait", *PAIR, nodes=1)
    break_stop(cluster)
    cluster.run("job", "stop", "--timeout", "2", code=1)
    if is_switched:
        deploy(cluster, "2")
    job(cluster, "set", "--cwd", "current", "--follower-script", f"rm -f {COPY}")
    job(cluster, "stop")
    assert copies(cluster) == []


def test_repair_that_only_the_new_release_has_blocks_until_the_old_one_has_it_too(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    break_stop(cluster)
    deploy(cluster, "2")
    (cluster.place / "2" / "repaired.sh").write_text(f"rm -f {COPY}\n")
    cluster.run("job", "set", "--cwd", "current", "--follower-script", "sh repaired.sh", "--wait", code=1)
    assert copies(cluster) == ["n1-1"]
    shutil.copy(cluster.place / "2" / "repaired.sh", cluster.place / "1")
    eventually("the retry succeeds", lambda: copies(cluster) == ["n1-2"], 60)


def test_repaired_script_stays_in_the_release_when_the_link_is_switched_later(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    busy = break_stop(cluster)
    cluster.run("job", "stop", "--timeout", "2", code=1)
    job(cluster, "set", "--cwd", "current", "--follower-script", "sh stop.sh again")
    deploy(cluster, "2")
    busy.unlink()
    job(cluster, "stop")
    assert copies(cluster) == []


def test_node_warns_of_a_service_whose_job_was_removed_while_it_was_down(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    break_stop(cluster)
    cluster.run("cluster", "down", code=1)
    job(cluster, "remove")
    cluster.up(nodes=1)
    assert any("the hook that stops it is gone" in each for each in cluster.reports()["n1"]["warnings"])


def test_hook_stop_goes_with_its_job(cluster):
    cluster.up("--wait", *PAIR, nodes=1)
    add_stop_hook(cluster)
    assert "stop hook runs in place" in cluster.run("job", "set", "--dry-run", *OTHER).stderr
    job(cluster, "remove")
    assert cluster.config.hooks.stop is None


@pytest.mark.parametrize("has_stop_hook", [False, True])
def test_start_script_without_a_follower_script_is_a_doubt_each_time(cluster, has_stop_hook):
    cluster.up("--wait", *START, nodes=1)
    if has_stop_hook:
        add_stop_hook(cluster)
        cluster.control("restart")
        job(cluster, "start")
    assert [each["kind"] for each in job(cluster, "stop", "--no-strict")["doubts"]] == ["no_follower_script"]
    said = cluster.run("job", "stop", "--strict", code=1).stderr
    assert "n1" in said and said.endswith("stays stopped until you run: zraft job start\n")


def test_earlier_holder_is_a_doubt_while_away_and_a_failure_once_back(cluster):
    cluster.up("--wait", *PAIR, nodes=3)
    first = job(cluster, "status")["node"]
    break_stop(cluster, first)
    cluster.run("cluster", "stop", first, code=1)
    job(cluster, "start", "--assume-stopped", first)
    doubts = job(cluster, "stop", "--no-strict")["doubts"]
    assert [(each["node"], each["kind"]) for each in doubts] == [(first, "silent")]
    cluster.run("job", "stop", code=1)
    cluster.control("start", first)
    assert f"may still run on {first}" in cluster.run("job", "stop", code=1).stderr
    assert cluster.run("status").stdout.startswith("FAILING")


def test_change_without_a_supervisor_stops_the_old_service(cluster):
    cluster.up(*PAIR, nodes=1)
    without_supervisor(cluster)
    job(cluster, "set", *OTHER)
    assert copies(cluster) == []


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("setpriv"), reason="needs root and setpriv")
def test_stop_fails_beside_a_process_that_the_node_cannot_kill(cluster):
    cluster.up("--grace", "0.3", "--stop-grace", "0.3", "--", "setpriv", "--reuid=65534", "sleep", "120", nodes=1)
    without_supervisor(cluster, "setpriv", "--bounding-set=-kill", "--inh-caps=-kill")
    cluster.remember()
    pid = job(cluster, "status")["pid"]
    assert "has not ended on n1" in cluster.run("job", "stop", code=1).stderr
    assert alive(pid)
    os.kill(pid, signal.SIGKILL)
    job(cluster, "stop", "--strict")
