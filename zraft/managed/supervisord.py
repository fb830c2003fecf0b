"""A program of supervisord, through its XML-RPC interface. ``supervisorctl`` starts too slowly on a busy host.

supervisord signals only a program's main process. This module ends the rest of its process group, and also a main
process that has outlived its supervisord.
"""

import os
import signal
import sys
import time
from base64 import b64encode
from configparser import Error as ParserError
from configparser import RawConfigParser
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from math import inf
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from xml.parsers.expat import ExpatError
from xmlrpc import client as xmlrpc

from zraft.managed.command_line import GROUP_FILE
from zraft.managed.process_group import Group
from zraft.managed.service import ManagerError, Phase, State
from zraft.managed.unix_http import UnixConnection
from zraft.system import procfs

FILES = ("supervisord.conf", "etc/supervisord.conf", "/etc/supervisord.conf", "/etc/supervisor/supervisord.conf")
"""Where ``supervisorctl`` looks for its configuration."""
_ANSWER_S = 30
_BAD_NAME = 10
_ALREADY_STARTED = 60
_NOT_RUNNING = 70
_PHASES = {"RUNNING": Phase.UP, "STOPPED": Phase.DOWN, "EXITED": Phase.DOWN, "FATAL": Phase.DOWN}
_ELSEWHERE = "supervisord runs on another host, or in another container; run zraft beside it"


class Program:
    """Implements `Service`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._file, self._client = _client_settings()
        self._last_pid = 0
        self._group_file = Path(os.environ[GROUP_FILE]) if GROUP_FILE in os.environ else None
        self._group = None if self._group_file is None else Group.noted_in(self._group_file)
        """The processes of the last start that was seen."""
        self._kill_at = inf
        """When the program's `stopwaitsecs` are over, once a stop has begun."""
        self._has_signalled = False

    def state(self) -> State:
        """Ask the manager."""
        info = first = self._info()
        if first is not None and first["statename"] == "EXITED":
            # A stop cannot cancel the restart of such a program. supervisord decides on that after each request.
            info = self._info()
        if info is None:
            return State(Phase.DOWN, result="removed", has_leftovers=self._has_processes())
        if info["pid"] not in (0, self._group and self._group.leader):
            self._follow(info["pid"])
        phase = _PHASES.get(info["statename"], Phase.CHANGING)
        if info["statename"] == "EXITED" and (info["start"] != first["start"] or info["start"] == first["now"]):
            phase = Phase.CHANGING  # It may have run again between the two answers, whose times are whole seconds.
        # The time shows a run that was too short to be seen, and the pid shows a second run within one second.
        self._last_pid = info["pid"] or self._last_pid
        result = info["spawnerr"] or f"{info['statename']}, exit status {info['exitstatus']}"
        has_leftovers = phase is Phase.DOWN and self._has_processes()
        if has_leftovers and not info["start"]:
            result = "supervisord was restarted, and has lost it"
        return State(phase, info["pid"], f"{info['start']} {self._last_pid}", result, has_leftovers)

    def start(self) -> None:
        """Have the manager start the program, if this user could kill it."""
        if fault := self._cannot_kill(self._settings()):
            raise ManagerError(fault)
        self._call("startProcess", self._name, False, harmless=(_ALREADY_STARTED,))

    def begin_stop(self) -> None:
        """Have the manager stop the program, with its `stopsignal` and `stopwaitsecs`. End what it has lost."""
        try:
            self._call("stopProcess", self._name, False, harmless=(_NOT_RUNNING, _BAD_NAME))
            info = self._info()
        except ManagerError:
            self._signal_once()
            raise
        if info is not None and self._kill_at == inf:
            self._kill_at = time.monotonic() + self._settings()["stopwaitsecs"]
        if info is None or not info["pid"]:
            self._signal_once()
            if time.monotonic() >= self._kill_at:
                self.sweep()

    def kill(self, state: State) -> None:
        """Kill the program's process group."""
        if not _is_supervisord(self._call("getPID")):
            raise ManagerError(_ELSEWHERE)
        self.sweep()

    def sweep(self) -> None:
        """Kill the processes of the last start."""
        self._send(signal.SIGKILL)

    def fault(self) -> str:
        """Return why zraft must not run this program; empty if it may."""
        settings = self._settings()
        if settings["autostart"]:
            return f"{self._name} starts by itself at a boot; set autostart=false for it, and run: supervisorctl update"
        return self._cannot_kill(settings)

    def _follow(self, pid: int) -> None:
        """Note a new main process, and kill what the last one has left beside it."""
        self.sweep()
        self._has_signalled = False
        self._group = Group.led_by(pid) if _is_supervisord(self._call("getPID")) else None
        if self._group is not None and self._group_file is not None:
            try:
                self._group.note_in(self._group_file)
            except OSError as error:  # A full disk must not keep the service down.
                print(f"cannot note the service's processes: {error}", file=sys.stderr)

    def _has_processes(self) -> bool:
        if self._group is not None and not self._group.is_alive():
            self._group = None
        return self._group is not None

    def _signal_once(self) -> None:
        if not self._has_signalled:
            self._has_signalled = True
            self._send(signal.SIGTERM)

    def _send(self, number: int) -> None:
        if self._has_processes() and self._group is not None:
            self._group.send(number)

    def _info(self) -> Any:
        return self._call("getProcessInfo", self._name, harmless=(_BAD_NAME,))

    def _settings(self) -> dict[str, Any]:
        group, _, name = self._name.rpartition(":")
        for each in self._call("getAllConfigInfo"):
            if (each["group"], each["name"]) == (group or name, name) and each["inuse"]:
                return dict(each)
        raise ManagerError(
            f"the supervisord of {self._file} has no program {self._name};"
            " write it as supervisorctl status does, or run: supervisorctl update"
        )

    def _cannot_kill(self, settings: dict[str, Any]) -> str:
        """Return why this process could not signal the program. Without a `user`, that runs as supervisord does."""
        uid = settings.get("uid", "none")
        if not _is_supervisord(pid := self._call("getPID")):
            return _ELSEWHERE
        try:
            os.kill(pid, 0)
        except PermissionError:
            uid = None if uid == "none" else uid
        if os.geteuid() == 0 or uid in ("none", os.geteuid()):
            return ""
        return f"this user may not kill {self._name}; run the node as root, or set this user as the program's user"

    def _call(self, method: str, *arguments: str | bool, harmless: tuple[int, ...] = ()) -> Any:
        """Return the result of a method; None after one of the `harmless` faults."""
        url = self._client["serverurl"]
        login = b64encode(f"{self._client.get('username', '')}:{self._client.get('password', '')}".encode()).decode()
        headers = {"Content-Type": "text/xml", "Authorization": f"Basic {login}"}
        try:
            with closing(_connection_to(url)) as connection:
                connection.request("POST", "/RPC2", xmlrpc.dumps(arguments, f"supervisor.{method}").encode(), headers)
                answer = connection.getresponse()
                body = answer.read()
        except PermissionError as error:
            raise ManagerError(f"this user may not use {url}; set chown or chmod under [unix_http_server]") from error
        except (OSError, HTTPException) as error:
            raise ManagerError(f"supervisord does not answer at {url} ({error}); start it") from error
        if answer.status != HTTPStatus.OK:
            raise ManagerError(f"supervisord answers {answer.reason}; correct [supervisorctl] in {self._file}")
        try:
            return xmlrpc.loads(body)[0][0]
        except (ExpatError, xmlrpc.ResponseError) as error:
            raise ManagerError(f"{url} is not a supervisord; correct [supervisorctl] in {self._file}") from error
        except xmlrpc.Fault as fault:
            if fault.faultCode in harmless:
                return None
            raise ManagerError(f"supervisord refuses: {fault.faultString}") from fault


def _is_supervisord(pid: int) -> bool:
    """Return whether supervisord's own pid names it on this host. If not, its other pids must not be killed here."""
    if words := procfs.arguments(pid):
        return "supervisor" in " ".join(words)
    try:  # There may be no /proc, or one that hides other users' processes.
        with suppress(PermissionError):
            os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def _connection_to(url: str) -> HTTPConnection:
    if url.startswith("unix://"):
        return UnixConnection(os.path.expanduser(url.removeprefix("unix://")), _ANSWER_S)
    return HTTPConnection(urlsplit(url).netloc, timeout=_ANSWER_S)


def _client_settings() -> tuple[str, dict[str, str]]:
    """Return the configuration file, and how its section ``supervisorctl`` reaches supervisord."""
    found = next(filter(os.path.exists, FILES), None)
    if found is None:
        raise ManagerError(f"there is no supervisord.conf in {os.getcwd()} or /etc; give its directory with --cwd")
    file = os.path.abspath(found)
    parser = RawConfigParser(inline_comment_prefixes=(";", "#"), strict=False)
    names = {"here": os.path.dirname(file)} | {f"ENV_{name}": value for name, value in os.environ.items()}
    try:
        with open(file, encoding="utf-8") as lines:
            parser.read_file(lines)
        written = {
            key: text for key, text in parser.items("supervisorctl") if key in ("serverurl", "username", "password")
        }
        settings = {key: text % names for key, text in written.items()}
        if not settings.setdefault("serverurl", "http://localhost:9001").startswith(("unix://", "http://")):
            raise ManagerError(f"serverurl in {file} must begin with unix:// or http://")
        return file, settings
    except OSError as error:
        raise ManagerError(f"{file} cannot be read: {error.strerror}; let this user read it") from error
    except KeyError as error:
        raise ManagerError(f"{file} needs {error}; give that variable with --script-env-file") from error
    except (ParserError, ValueError, TypeError) as error:  # Their texts may quote a password.
        raise ManagerError(f"{file} needs a valid section [supervisorctl]; see: supervisorctl status") from error
