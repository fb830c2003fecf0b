"""The preflight check fails only on what is certain. A real shell is the judge of that."""

import os
import subprocess
import sys
import threading

import pytest

from tests.support.awaiting import eventually
from tests.support.executables import write_program, write_script
from zraft.hooks.checking import preflight
from zraft.hooks.checking.preflight import Needs, why_cannot_run
from zraft.job.shell_words import exec_line
from zraft.node import preflight_watch
from zraft.raft.policy import Rank
from zraft.wire.fitness import Condition, rank_of, trouble_of

FAILS = {
    "exec missing": "no program missing on the job's PATH",
    "exec ./missing a": "no file",
    "./plain": "is not executable",
    "./bin": "is a directory",
    "exec orphan": "its interpreter",
    "exec by-env": "its interpreter missing is not on the job's PATH",
    "bin/by-env": "its interpreter missing",
    "bin/split": "its interpreter missing",
    "exec sh missing.sh": "missing.sh for sh",
    "exec env A=b missing": "no program missing",
    "A=b nice -n 1 missing >/dev/null": "no program missing",
    "cd ./gone && good": "no directory",
    "cd ./bin && ./missing": "bin/missing",
    "missing && good": "no program missing",
    exec_line(["missing", "$(x)", "a;b", "!"]): "no program missing",
    exec_line(["sh", "-c", "exec missing"]): "no program missing",
}
PASSES = (
    "exec good",
    "later/by-env",
    "bin/own-path",
    "sh bin/by-env",
    "env PATH=other bin/needs-other",
    "good missing",
    "sh plain",
    "./text",
    "shadowed",
    "missing || good",
    "missing; good",
    "missing | good",
    "missing & good",
    "! missing",
    "missing $(true) || good",
    "if missing; then :; fi",
    "missing() { :; }; missing",
    "cd bin && ./good",
    "PATH=other elsewhere",
    "exec env PATH=other elsewhere",
    "export PATH=other && elsewhere",
    "cp bin/good made && ./made",
    "${UNSET:-good}",
    "umask 022",
    "exec sh -c :",
    "# only a comment",
)


@pytest.fixture
def job(tmp_path):
    for name in ("bin", "later", "other"):
        (tmp_path / name).mkdir()
    for name in ("bin/good", "later/shadowed", "other/elsewhere"):
        write_script(tmp_path / name)
    for name in ("plain", "bin/shadowed"):
        (tmp_path / name).write_text(":\n")
    write_program(tmp_path / "text", ":\n")
    write_program(tmp_path / "bin/orphan", "#!/gone/python\n")
    for name, words in {
        "bin/by-env": "missing",
        "later/by-env": "good",
        "bin/split": "-S missing -u",
        "bin/own-path": "-S PATH=other elsewhere",
        "bin/needs-other": "elsewhere",
    }.items():
        write_program(tmp_path / name, f"#!/usr/bin/env {words}\n")
    return Needs((), str(tmp_path), f"{tmp_path}/bin:later:/usr/bin:/bin")


@pytest.mark.parametrize("line", [*FAILS, *PASSES])
def test_check_fails_only_where_the_shell_does(job, line):
    run = ("/bin/sh", "-c", line)
    why = why_cannot_run(job._replace(words=run))
    done = subprocess.run(run, cwd=job.cwd, env={"PATH": job.path}, capture_output=True, check=False)
    assert bool(done.returncode) is (line in FAILS), done
    assert FAILS[line] in why if line in FAILS else not why


def test_directory_and_user_must_exist(job):
    assert (
        why_cannot_run(job._replace(words=("/bin/true",), cwd=f"{job.cwd}/gone"))
        == f"there is no directory {job.cwd}/gone"
    )
    assert "no user 'no-such-user'" in why_cannot_run(job._replace(words=("/bin/true",), user="no-such-user"))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root runs a job as another user")
def test_user_must_reach_the_directory(job):
    assert "not accessible to the user nobody" in why_cannot_run(job._replace(words=("/bin/true",), user="nobody"))


@pytest.mark.parametrize(("module", "name"), [(preflight, "KEEPER"), (sys, "executable")])
def test_installation_that_was_deleted_with_its_release_is_found(job, monkeypatch, module, name):
    monkeypatch.setattr(module, name, f"{job.cwd}/releases/1/gone")
    assert "zraft's own installation is gone" in why_cannot_run(job._replace(words=("/bin/true",)))


@pytest.mark.parametrize("is_required", [False, True])
def test_node_that_fails_is_the_last_resort(is_required):
    node = Condition(job_failure="there is no file /job", is_check_required=is_required, has_job=True)
    assert (rank_of(node), trouble_of(node)) == (Rank.UNFIT, "it cannot start the job: there is no file /job")


def test_watch_keeps_its_result_while_the_file_system_hangs(job, monkeypatch):
    watch = preflight_watch.PreflightWatch(job._replace(words=("/gone",)))
    watch.start()
    hangs, goes_on = threading.Event(), threading.Event()
    monkeypatch.setattr(preflight_watch, "why_cannot_run", lambda job: (hangs.set(), goes_on.wait(), "")[2])
    watch.follow(job)
    assert hangs.wait(60) and watch.failure == "there is no file /gone"
    goes_on.set()
    eventually("the new result", lambda: not watch.failure)
    watch.close()
