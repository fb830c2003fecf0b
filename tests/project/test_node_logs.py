"""The report of a failed test has the end of its nodes' logs."""

import os
import subprocess
import sys

import pytest

from tests.support import node_logs
from tests.support.sandbox import ROOT, sandbox

TESTS = """
import pytest

from tests.support.cluster_rig import temporary_cluster
from tests.support.sandbox import sandbox


@pytest.fixture(scope="module")
def shared():
    with sandbox("zl") as place:
        (place / "a.log").write_text("of the shared " + "cluster")
        yield


def test_passes():
    with sandbox("zl") as place:
        (place / "b.log").write_text("of the test that " + "passed")


def test_fails(shared):
    with temporary_cluster("zl") as cluster:
        cluster.up(nodes=1)
        assert False
"""


@pytest.mark.processes
def test_failed_test_shows_the_logs_of_its_own_and_of_shared_clusters(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    (tmp_path / "conftest.py").write_text("from tests.conftest import pytest_runtest_makereport, pytest_runtest_setup")
    words = [sys.executable, "-m", "pytest", "-n", "1", tmp_path / "test_it.py"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "1 failed, 1 passed" in done.stdout, done
    assert "leader" in done.stdout.partition("/n1.log")[2]
    assert "of the shared cluster" in done.stdout
    assert "of the test that passed" not in done.stdout


def test_only_the_end_of_a_long_log_is_shown():
    with sandbox("zl") as place:
        (place / "n1.log").write_text("".join(f"line {number}\n" for number in range(10_000)))
        shown = dict(node_logs.sections())[f"End of {place}/n1.log"]
    assert shown.splitlines() == [f"line {number}" for number in range(10_000 - node_logs.LINES_SHOWN, 10_000)]


def test_pipe_and_other_files_are_not_read_and_damaged_text_is_shown():
    with sandbox("zl") as place:
        os.mkfifo(place / "n1.log")
        (place / "n2.log").write_bytes(b"cut \xc3")
        (place / "secret").write_text("no log")
    shown = [section for section in node_logs.sections() if str(place) in section[0]]
    assert shown == [(f"End of {place}/n2.log", "cut \N{REPLACEMENT CHARACTER}")]
