"""A noted process group is found again, and never mistaken for a later one."""

import signal
import subprocess

import pytest

from tests.support.awaiting import eventually
from zraft.managed.process_group import Group
from zraft.system import procfs

pytestmark = pytest.mark.skipif(not procfs.boot_id(), reason="needs the /proc of Linux")


@pytest.fixture
def leader():
    with subprocess.Popen(["sh", "-c", "sleep 600 & echo; read -r _"], stdin=-1, stdout=-1, process_group=0) as shell:
        group = Group.led_by(shell.pid)
        shell.stdout.readline()
        yield shell
        group.send(signal.SIGKILL)


def test_group_lives_as_long_as_a_member(leader):
    group = Group.led_by(leader.pid)
    leader.kill()
    leader.wait()
    assert group.is_alive()
    assert not group._replace(session=-1).is_alive()
    group.send(signal.SIGKILL)
    eventually("the group has ended", lambda: not group.is_alive())


def test_later_process_with_the_same_number_is_not_the_leader(leader):
    group = Group.led_by(leader.pid)
    assert group.is_alive()
    assert not group._replace(started=group.started - 1).is_alive()


def test_note_holds_only_until_the_next_boot(leader, tmp_path):
    file, group = tmp_path / "group", Group.led_by(leader.pid)
    assert Group.noted_in(file) is None
    group.note_in(file)
    assert Group.noted_in(file) == group
    group._replace(boot="earlier").note_in(file)
    assert Group.noted_in(file) is None
    file.write_text("")
    assert Group.noted_in(file) is None
