"""A run stays in the release in which it has started."""

import json
import os
import subprocess
import sys

import pytest

from zraft.floating_ip.command_line import setting_variables
from zraft.system.links import PROJECT_PATH, pinned

STARTS = {
    "keeper": "from zraft.hooks.guard.spawn import spawn; run = spawn(order); os.waitpid(run.pid, 0);"
    " os.write(1, os.read(run.stdout, 9999))",
    "holder": "from zraft.floating_ip.service import Service; Service(order['argv'], []).become(os.getppid())",
}


@pytest.fixture
def app(tmp_path):
    for release in "12":
        (tmp_path / release / "src").mkdir(parents=True)
    (tmp_path / "current").symlink_to("1")
    (tmp_path / "tools").symlink_to("current/../2")
    return tmp_path.resolve()


def switch(app, target):
    (app / "current").unlink()
    (app / "current").symlink_to(target)


@pytest.mark.parametrize("parent", STARTS)
def test_each_run_of_one_order_gets_the_release_of_its_start(app, parent):
    """In Supervisor/supervisor#152, a restart stayed in the release that the link had named before."""
    env = {"PATH": f"{app}/current/bin:/bin", "PWD": f"{app}/current"}
    order = {"argv": ["/bin/sh", "-c", "echo $PWD $PATH"], "env": env, "cwd": env["PWD"], "user": None, "nice": 19}
    command = [sys.executable, "-c", f"import os; order = {order}; {STARTS[parent]}"]
    for release in "12":
        switch(app, release)
        said = subprocess.check_output(command, env=os.environ | setting_variables(json.dumps(order)), text=True)
        assert said == f"{app}/{release} {app}/{release}/bin:/bin\n"


def test_only_the_entries_of_the_project_are_resolved(app):
    env = {"PATH": f"{app}/current/bin:{app}/tools:bin::/bin"}
    start = pinned(f"{app}/current/src", [f"{app}/current/job"], env)
    assert start == (f"{app}/1/src", [f"{app}/1/job"], {"PATH": f"{app}/1/bin:{app}/tools:bin::/bin"})
    assert pinned("/", ["job"], env).env == env
    assert pinned(str(app), ["job"], env).env == {"PATH": f"{app}/1/bin:{app}/2:bin::/bin"}
    named = env | {PROJECT_PATH: f"{app}/tools"}
    assert pinned("/", ["job"], named).env == {"PATH": f"{app}/current/bin:{app}/2:bin::/bin"}


def test_link_that_is_switched_during_the_start_gives_one_release(app, monkeypatch):
    """In emmett-framework/granian#629, one process had paths of both the link and an old release."""
    readlink = os.readlink
    monkeypatch.setattr(os, "readlink", lambda path: (readlink(path), switch(app, "2"))[0])
    start = pinned(f"{app}/current", ["job"], {"PATH": f"{app}/current/bin"})
    assert (start.cwd, start.env["PATH"]) == (f"{app}/1", f"{app}/1/bin")


@pytest.mark.parametrize("target", ["current", "12:00"])
def test_loop_and_name_with_a_colon_stay_as_written(app, target):
    switch(app, target)
    env = {"PATH": f"{app}/current/bin"}
    assert pinned(f"{app}/current", ["job"], env).env == env
