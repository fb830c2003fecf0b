"""Real runs get what their `env_file` says."""

import sys

import pytest

from tests.support.awaiting import eventually

pytestmark = pytest.mark.processes
JOB = """import os, time
with open("runs", "a") as file:
    print(os.environ["shop.db"], file=file)
if os.environ["shop.db"] == "typo":
    os._exit(1)
time.sleep(600)
"""


def start(cluster, nodes):
    (cluster.place / "job.py").write_text(JOB)
    set_value(cluster, "old")
    cluster.up("--wait", "--script-env-file", "vars", "--", sys.executable, "job.py", nodes=nodes)


def set_value(cluster, value):
    (cluster.place / "vars~").write_text(f"shop.db={value}\n")
    (cluster.place / "vars~").replace(cluster.place / "vars")


def runs(cluster, count):
    file = cluster.place / "runs"
    eventually(f"{count} runs", lambda: len(file.read_text().split()) >= count)
    return file.read_text().split()


def test_standby_keeps_the_old_value_and_the_failed_node_gets_the_corrected_one(clusters):
    start(clusters, 2)
    first = clusters.leader()
    set_value(clusters, "typo")
    clusters.run("job", "restart", code=1)
    assert runs(clusters, 3) == ["old", "typo", "old"]
    set_value(clusters, "new")
    clusters.run("leader", "--transfer", first)
    assert runs(clusters, 4)[3] == "new"


def test_resume_reads_the_file_and_the_node_reports_its_loss(clusters):
    start(clusters, 1)
    clusters.run("hooks", "pause")
    clusters.control("down")
    clusters.up(nodes=1)
    set_value(clusters, "new")
    assert not clusters.run("hooks", "resume").stderr
    assert runs(clusters, 2) == ["old", "new"]

    def warns():
        return any("before any restart" in line for each in clusters.statuses().values() for line in each.warnings)

    (clusters.place / "vars").unlink()
    eventually("the warning", warns)
    assert "n1 keeps the variables" in clusters.run("hooks", "resume").stderr
    set_value(clusters, "new")
    eventually("its end", lambda: not warns())


def test_saved_file_with_a_continued_line_starts_and_the_status_warns(clusters):
    start(clusters, 1)
    clusters.control("down")
    set_value(clusters, "new \\\n  port=5433")
    clusters.up(nodes=1)
    assert runs(clusters, 3) == ["old", "new", "\\"]
    assert "vars:1: the value of shop.db ends in a backslash" in clusters.run("status").stdout
    assert "backslash" in clusters.run("job", "set", "--script-env-file", "vars", code=2).stderr
    clusters.run("job", "restart", "--watch", "0")
