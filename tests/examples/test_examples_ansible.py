"""``scripts/examples/ansible`` with the real ansible-core; each host is a directory with a local connection."""

import json
import re
import shlex
import shutil
import sys

import pytest

from tests.support.executables import write_script
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ROOT, ZRAFT, Sandbox, sandbox

EXAMPLE = ROOT / "scripts" / "examples" / "ansible"
HOSTS = ("a", "b", "c")
JOB = """
import os, time
with open({starts!r}, "a") as file:
    print("version {release} in", os.path.basename(os.getcwd()), file=file)
time.sleep(3600)
"""
pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        shutil.which("ansible-playbook") is None,
        reason="ANSIBLE IS NOT INSTALLED, so its example is not tested: apt-get install ansible-core",
    ),
]


@pytest.fixture
def box():
    with sandbox("zan") as place:
        hosts = {
            name: {"app": str(place / name), "listen": f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"} for name in HOSTS
        }
        shared = {
            "ansible_connection": "local",
            "ansible_python_interpreter": sys.executable,
            "ansible_remote_tmp": str(place / "tmp"),
            "zraft_command": shlex.join(ZRAFT),
            "source": str(place / "source"),
        }
        (place / "local.json").write_text(json.dumps({"zraft": {"hosts": hosts, "vars": shared}}))
        (place / "source").mkdir()
        yield Sandbox(place, HOME=str(place), LC_ALL="C.UTF-8", ANSIBLE_PIPELINING="1", ANSIBLE_NOCOLOR="1")


def play(box, release, *options, code=0):
    """Run the playbook; return how many tasks have changed something on each host."""
    (box.path / "source" / "job.py").write_text(JOB.format(starts=str(box.path / "starts"), release=release))
    command = ["ansible-playbook", str(EXAMPLE / "playbook.yaml"), "-e", f"release={release}", *options]
    inventories = ["-i", str(EXAMPLE / "inventory.yaml"), "-i", "local.json"]
    with box.running_command([*command, *inventories], box.path) as process:
        output, _ = process.communicate()
    print(output)
    assert process.returncode == code
    return [int(count) for count in re.findall(r" changed=(\d+)", output)]


def starts(box):
    return (box.path / "starts").read_text().splitlines()


def test_playbook_sets_up_then_changes_nothing_then_deploys(box):
    """With `chdir` in place of ``--cwd``, the job would stay in the first release (ansible/ansible#39216)."""
    assert all(play(box, "1"))
    first = starts(box)
    assert {*first} == {"version 1 in 1"}

    assert play(box, "1") == [0, 0, 0]
    assert starts(box) == first

    assert play(box, "2") == [3, 2, 2], "each host gets the files and the link, and one restarts the job"
    assert starts(box) == [*first, "version 2 in 2"]
    with box.running("status", "--strict", "--dir", "c/.zraft") as process:
        output, _ = process.communicate()
    assert process.returncode == 0, output
    assert "3 of 3 nodes up" in output
    assert "differs" not in output


def test_playbook_checks_without_a_change_and_fails_only_for_a_dead_job(box: Sandbox) -> None:
    """Ansible's service module has reported success for a service that died at its start (ansible/ansible#42957)."""
    alone = "--limit", "a"
    dying = "-e", json.dumps({"job": "sh -c 'sleep 2; exit 2'", "job_retries": 2})
    play(box, "1", *alone)
    first = starts(box)
    saved = (box.path / "a/.zraft/cluster.yaml").read_text()

    assert play(box, "1", *alone, "--check") == [0]
    assert play(box, "2", *alone, *dying, "--check") == [3], "the files, the link and the job"
    assert (box.path / "a/.zraft/cluster.yaml").read_text() == saved
    assert starts(box) == first

    assert play(box, "1", *alone, *dying, code=2) == [1]

    with box.running("job", "stop", "--dir", "a/.zraft") as process:
        output, _ = process.communicate()
    assert process.returncode == 0, output
    assert play(box, "2", *alone) == [3]
    assert starts(box) == first


def test_playbook_leaves_the_other_hosts_alone_after_a_failed_change(box):
    """With `throttle` in place of `serial`, Ansible would finish the task on all hosts."""
    calls = box.path / "calls"
    failing = write_script(box.path / "zraft", f'[ "$1" = job ] || exit 0; echo "$2 $ZRAFT_DIR" >> {calls}; exit 1')
    play(box, "1", "-e", f"zraft_command={failing}", code=2)
    assert calls.read_text() == f"set {box.path}/a/.zraft\n"
