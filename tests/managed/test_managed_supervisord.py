"""The module for supervisord, against a mock of that program. No test sends a real signal."""

import os
import signal
from base64 import b64encode
from types import SimpleNamespace
from xmlrpc import client as xmlrpc

import pytest

from tests.managed.mock_socket import serving
from zraft.managed import supervisord
from zraft.managed.command_line import GROUP_FILE
from zraft.managed.process_group import Group
from zraft.managed.service import ManagerError, Phase, State
from zraft.managed.supervisord import Program

FILE = "[supervisorctl]\nserverurl = unix://%(here)s/s ; a comment\nusername = me\npassword = %(ENV_WORD)s%%\n"
OWN_PID = 4_000
USER = 1_000


def info(statename, pid=0, start=10, now=20):
    return {"statename": statename, "pid": pid, "start": start, "now": now, "spawnerr": "", "exitstatus": 0}


class Server:
    """supervisord, and the processes of its host. It gives each of `infos` once, and repeats the last."""

    def __init__(self):
        self.infos = [info("RUNNING", 7)]
        self.settings = {"group": "db", "name": "db", "inuse": True, "autostart": False, "uid": "none"}
        self.settings["stopwaitsecs"] = 10
        self.faults = {}
        self.forced = None
        self.orders = []
        self.command_line = ["python3", "/usr/bin/supervisord"]
        self.kill_error = None
        self.killed_groups = []
        self.living_groups = set()

    def answer(self, request, body):
        if request.headers["Authorization"] != f"Basic {b64encode(b'me:secret%').decode()}":
            return 401, b""
        arguments, method = xmlrpc.loads(body)
        return self.forced or (
            200,
            xmlrpc.dumps(self._result(method.removeprefix("supervisor."), arguments), methodresponse=True).encode(),
        )

    def _result(self, method, arguments):
        if method in self.faults:
            return xmlrpc.Fault(self.faults[method], "SOME_FAULT")
        if method == "getProcessInfo":
            return (self.infos.pop(0) if len(self.infos) > 1 else self.infos[0],)
        if method.endswith("Process"):
            self.orders.append((method, *arguments))
        return ({"getPID": OWN_PID, "getAllConfigInfo": [self.settings]}.get(method, True),)

    def kill(self, *_):
        if self.kill_error:
            raise self.kill_error


@pytest.fixture
def server(monkeypatch):
    made = Server()
    with serving(made.answer) as path, monkeypatch.context() as patch:
        made.file = path.with_name("supervisord.conf")
        made.file.write_text(FILE)
        patch.setattr(supervisord, "FILES", (str(made.file),))
        patch.setattr(supervisord.procfs, "arguments", lambda pid: made.command_line if pid == OWN_PID else [])
        patch.setattr(os, "kill", made.kill)
        patch.setattr(Group, "led_by", lambda pid: Group(pid, 1, 1, "boot"))
        patch.setattr(Group, "is_alive", lambda group: group.leader in made.living_groups)
        patch.setattr(Group, "send", lambda group, number: made.killed_groups.append((group.leader, number)))
        patch.setattr(supervisord.procfs, "boot_id", lambda: "boot")
        patch.setenv(GROUP_FILE, str(path.with_name("hooks.group")))
        patch.setattr(os, "geteuid", lambda: USER)
        patch.setenv("WORD", "secret")
        yield made


@pytest.mark.parametrize(
    ("phase", "names"),
    [
        (Phase.UP, ["RUNNING"]),
        (Phase.CHANGING, ["STARTING", "BACKOFF", "STOPPING", "UNKNOWN"]),
        (Phase.DOWN, ["STOPPED", "EXITED", "FATAL"]),
    ],
)
def test_state_follows_supervisord(server, phase, names):
    for name in names:
        server.infos = [info(name)]
        assert Program("db").state().phase is phase, name


@pytest.mark.parametrize(
    "infos",
    [
        [info("EXITED"), info("STARTING", 8, start=20)],
        [info("EXITED"), info("EXITED", start=20, now=21)],
        [info("EXITED", start=20), info("EXITED", start=20)],
    ],
    ids=["it starts again", "it has run again", "it may have run again within the second"],
)
def test_exited_program_that_is_restarted_is_not_down(server, infos):
    server.infos = list(infos)
    assert Program("db").state().phase is Phase.CHANGING


def test_each_start_differs_once(server):
    server.infos = [info("RUNNING", 7), info("BACKOFF"), info("STARTING", 8), info("BACKOFF", start=11)]
    program = Program("db")
    running, ended, in_the_same_second, unseen = (program.state().start for _ in range(4))
    assert running == ended != in_the_same_second != unseen


def test_removed_program_is_down(server):
    server.faults = {"getProcessInfo": 10, "stopProcess": 10}
    Program("db").begin_stop()
    assert Program("db").state().phase is Phase.DOWN


def test_orders_do_not_wait_and_a_kill_hits_the_group(server):
    server.settings["group"] = "team"
    server.living_groups = {7}
    program = Program("team:db")
    program.start()
    program.begin_stop()
    program.kill(program.state())
    assert server.orders == [("startProcess", "team:db", False), ("stopProcess", "team:db", False)]
    assert server.killed_groups == [(7, signal.SIGKILL)]


@pytest.fixture
def program(server):
    """Return a program that was seen running, and whose group lives on."""
    server.living_groups = {7}
    made = Program("db")
    made.state()
    return made


def test_rest_of_a_group_gets_one_sigterm_and_the_stopwaitsecs(server, program, monkeypatch):
    now = 0
    monkeypatch.setattr(supervisord, "time", SimpleNamespace(monotonic=lambda: now))
    program.begin_stop()
    assert server.killed_groups == []
    server.infos = [info("STOPPED")]
    assert program.state().has_leftovers
    for now in (1, 9):  # noqa: B007 - the clock reads it
        program.begin_stop()
    assert server.killed_groups == [(7, signal.SIGTERM)]
    now = 10
    program.begin_stop()
    assert server.killed_groups[1:] == [(7, signal.SIGKILL)]


def test_restart_kills_the_workers_of_the_last_start(server, program):
    server.infos = [info("STARTING", 8)]
    program.state()
    assert server.killed_groups == [(7, signal.SIGKILL)]


def test_follower_hook_finds_the_copy_that_a_new_supervisord_does_not_know(server, program):
    server.infos = [info("STOPPED", start=0)]
    hook = Program("db")
    assert hook.state().has_leftovers
    hook.kill(hook.state())
    assert server.killed_groups == [(7, signal.SIGKILL)]


def test_program_is_told_to_stop_although_supervisord_is_gone(server, program):
    server.forced = (500, b"")
    with pytest.raises(ManagerError):
        program.begin_stop()
    assert server.killed_groups == [(7, signal.SIGTERM)]


def test_order_that_is_fulfilled_already_is_no_error(server):
    server.faults = {"startProcess": 60, "stopProcess": 70}
    Program("db").start()
    Program("db").begin_stop()
    server.faults = {"getProcessInfo": 6}
    with pytest.raises(ManagerError, match="refuses: SOME_FAULT"):
        Program("db").state()


@pytest.mark.parametrize(
    ("change", "error", "fix"),
    [
        ({}, None, ""),
        ({"uid": USER}, PermissionError, ""),
        ({"autostart": True}, None, "supervisorctl update"),
        ({}, PermissionError, "as the program's user"),
        ({"uid": USER + 1}, PermissionError, "as the program's user"),
    ],
)
def test_fault_ends_with_the_fix(server, change, error, fix):
    server.settings |= change
    server.kill_error = error
    fault = Program("db").fault()
    assert fault.endswith(fix) and bool(fault) == bool(fix)


@pytest.mark.parametrize("change", [{"name": "other"}, {"group": "team"}, {"inuse": False}])
def test_unknown_program_is_refused(server, change):
    server.settings |= change
    with pytest.raises(ManagerError, match="has no program db"):
        Program("db").fault()


@pytest.mark.parametrize(("command_line", "error"), [(["/sbin/init"], None), ([], ProcessLookupError)])
def test_pids_of_another_host_are_never_killed(server, command_line, error):
    server.command_line, server.kill_error = command_line, error
    with pytest.raises(ManagerError, match="another host"):
        Program("db").start()
    with pytest.raises(ManagerError, match="another host"):
        Program("db").kill(State(Phase.UP, 7))
    assert server.orders == server.killed_groups == []


def test_system_without_proc_is_usable(server):
    server.command_line = []
    assert Program("db").fault() == ""


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (FILE.replace("%%", ""), "answers Unauthorized"),
        (FILE.replace("/s ", "/gone "), "does not answer"),
        (FILE.replace("unix://", ""), "must begin with unix:// or http://"),
        (FILE.replace("WORD", "ZRAFT_UNSET"), "give that variable"),
        ("secret\n", "needs a valid section"),
        ("[supervisord]\n", "needs a valid section"),
    ],
)
def test_wrong_file_is_named_without_the_password(server, text, said):
    server.file.write_text(text)
    with pytest.raises(ManagerError, match=said) as caught:
        Program("db").state()
    assert "secret" not in str(caught.value)


def test_missing_file_is_named(server):
    server.file.unlink()
    with pytest.raises(ManagerError, match="--cwd"):
        Program("db")


@pytest.mark.parametrize("body", [b"hello", b"<html></html>"])
def test_other_server_is_named(server, body):
    server.forced = (200, body)
    with pytest.raises(ManagerError, match="is not a supervisord"):
        Program("db").state()
