"""A service unit of the system's systemd, through ``systemctl``. The properties are in org.freedesktop.systemd1(5)."""

import os
import subprocess
from collections.abc import Sequence

from zraft.managed.service import ManagerError, Phase, State

_STATE = ("ActiveState", "Job", "MainPID", "InvocationID", "Result", "TasksCurrent")
_STARTERS = ("WantedBy", "RequiredBy", "UpheldBy", "BoundBy", "TriggeredBy")
"""The properties that list the units which start this one."""
_SETTINGS = ("Id", "LoadState", "UnitFileState", "Type", "RemainAfterExit", "KillMode", "PAMName", *_STARTERS)
_REFUSALS = ("RefuseManualStart", "RefuseManualStop")
_DENIED = ("Access denied", "authentication required")
_PHASES = {"inactive": Phase.DOWN, "failed": Phase.DOWN, "active": Phase.UP, "reloading": Phase.UP}


class Unit:
    """Implements `Service`."""

    def __init__(self, name: str) -> None:
        self._name = name

    def state(self) -> State:
        """Ask the manager. A job of systemd that waits may still start the unit."""
        unit = _show(self._name, _STATE)
        phase = Phase.CHANGING if unit["Job"] else _PHASES.get(unit["ActiveState"], Phase.CHANGING)
        tasks = unit["TasksCurrent"]  # Without a control group, this is "[not set]", or 2**64 - 1.
        has_tasks = tasks.isdecimal() and 0 < int(tasks) < 2**64 - 1
        return State(phase, int(unit["MainPID"] or 0), unit["InvocationID"], unit["Result"], has_tasks)

    def start(self) -> None:
        """Have the manager start the service."""
        _systemctl("start", "--no-block", "--", self._name)

    def begin_stop(self) -> None:
        """Queue a stop, which also cancels a start and a restart."""
        _systemctl("stop", "--no-block", "--", self._name)

    def kill(self, state: State) -> None:
        """Kill all processes in the unit's control group."""
        _systemctl("kill", "--signal=KILL", "--", self._name)

    def sweep(self, pid: int) -> None:
        """Do nothing, since systemd ends the other processes of the unit."""

    def fault(self) -> str:
        """Return why zraft must not run this unit; empty if it may."""
        unit = _show(self._name, (*_SETTINGS, *_REFUSALS))
        name = unit["Id"] or self._name
        if unit["LoadState"] == "not-found":
            return f"systemd has no unit {name}; correct the name, or run: systemctl daemon-reload"
        if unit["LoadState"] != "loaded":
            return f"the unit {name} is {unit['LoadState']}; see: systemctl status {name}"
        return _cannot_be_killed(name, unit) or _starts_by_itself(name, unit) or _lacks_rights(name)


def _cannot_be_killed(name: str, unit: dict[str, str]) -> str:
    edit = f"with: systemctl edit {name}"
    if not name.endswith(".service") or unit["Type"] == "oneshot" or unit["RemainAfterExit"] == "yes":
        return f"{name} has no process of its own that zraft could kill; name the service that does the work"
    if unit["KillMode"] in ("none", "process"):
        return f"{name} has KillMode={unit['KillMode']}, so processes outlive it; set KillMode=mixed {edit}"
    if unit["PAMName"]:
        return f"{name} has PAMName, so its processes leave the unit; remove that {edit}"
    return next((f"{name} has {each}=yes; remove that {edit}" for each in _REFUSALS if unit[each] == "yes"), "")


def _lacks_rights(name: str) -> str:
    """Try a harmless signal, for a process that a unit rarely has. systemd checks the rights first."""
    try:
        if os.geteuid() != 0:
            _systemctl("kill", "--kill-who=control", "--signal=CONT", "--", name)
    except ManagerError as error:
        if any(words in str(error) for words in _DENIED):
            return f"this user may not manage {name}; add a polkit rule, as in: zraft help from-systemd"
    return ""


def _starts_by_itself(name: str, unit: dict[str, str]) -> str:
    if unit["UnitFileState"].startswith("enabled"):
        return f"{name} starts by itself at a boot; run: systemctl disable {name}"
    for other in dict.fromkeys(" ".join(unit[each] for each in _STARTERS).split()):
        starter = _show(other, ("UnitFileState", "ActiveState"))
        is_waiting = starter["ActiveState"] == "active" and not other.endswith(".service")
        if starter["UnitFileState"].startswith("enabled") or is_waiting:
            fix = f"systemctl disable {name}" if other.endswith(".target") else f"systemctl disable --now {other}"
            return f"{other} starts {name} without zraft; remove that dependency, or run: {fix}"
    return ""


def _show(name: str, properties: Sequence[str]) -> dict[str, str]:
    """Return these properties of a unit. One that it lacks is empty."""
    lines = _systemctl("show", f"--property={','.join(properties)}", "--", name).splitlines()
    return dict.fromkeys(properties, "") | {key: value for key, _, value in (line.partition("=") for line in lines)}


def _systemctl(*arguments: str) -> str:
    try:
        # In a session of its own, the client is not hit by the job's stop signal.
        done = subprocess.run(  # noqa: S603 - without a shell
            ["systemctl", "--no-ask-password", *arguments],  # noqa: S607 - each distribution has its own place
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            env=os.environ | {"LC_ALL": "C"},
            start_new_session=True,
            check=False,
        )
    except OSError as error:
        raise ManagerError(f"systemctl cannot be run: {error.strerror}; this host needs systemd") from error
    if done.returncode:
        raise ManagerError(f"systemctl {arguments[0]}: {' '.join(done.stderr.split())}")
    return done.stdout
