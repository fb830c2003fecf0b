"""A service unit of the system's systemd, through its clients. org.freedesktop.systemd1(5) has the properties."""

import os
import re
import shlex
import signal
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress

from zraft.managed.service import ManagerError, Phase, State
lazy from zraft.system.procfs import control_groups

type Properties = dict[str, str]

_STATE = ("Id", "ActiveState", "Job", "MainPID", "InvocationID", "Result", "ControlGroup")
_PHASES = {"inactive": Phase.DOWN, "failed": Phase.DOWN, "active": Phase.UP, "reloading": Phase.UP}
_REFUSALS = ("RefuseManualStart", "RefuseManualStop")
_STARTED_WITH = ("WantedBy", "RequiredBy", "BoundBy", "TriggeredBy", "UpheldBy")
"""The units whose start leads to that of this one."""
_STARTED_WHILE = ("TriggeredBy", "UpheldBy")
"""The units that may start this one at any time while they are active, such as a socket or a timer."""
_STARTS = ("Wants", "Requires", "BindsTo")
_RELATIONS = ("Id", "Names", "ActiveState", "Before", *_STARTED_WITH)
_SETTINGS = ("LoadState", "UnitFileState", "Type", "RemainAfterExit", "KillMode", "PAMName", *_REFUSALS, *_STARTS)
_BOOT_TARGETS = {"default.target", "multi-user.target"}
_DENIED = ("Access denied", "Permission denied", "authentication required")
_BUS_NAME = "org.freedesktop.systemd1"


class Unit:
    """Implements `Service`."""

    def __init__(self, name: str) -> None:
        self._name = name

    def state(self) -> State:
        """Ask the manager. A job of systemd that waits may still start the unit."""
        unit = _show(self._name, _STATE)
        phase = _PHASES.get(unit["ActiveState"], Phase.CHANGING)
        has_ended = phase is Phase.DOWN
        return State(
            Phase.CHANGING if unit["Job"] else phase,
            int(unit["MainPID"] or 0),
            "" if has_ended else unit["InvocationID"],  # A failed unit keeps the ID until it starts again.
            unit["Result"],
            has_leftovers=has_ended and _has_processes(unit),
        )

    def start(self) -> None:
        """Have the manager start the service, even if earlier runs have used up its start limit."""
        with suppress(ManagerError):  # A unit that is not loaded has nothing to reset. The start reports other faults.
            _systemctl("reset-failed", "--", self._name)
        _systemctl("start", "--no-block", "--", self._name)

    def begin_stop(self) -> None:
        """Queue a stop, which also cancels a start and a restart."""
        _systemctl("stop", "--no-block", "--", self._name)

    def kill(self, state: State) -> None:
        """Kill all processes in the unit's control group."""
        _systemctl("kill", "--signal=KILL", "--", self._name)

    def sweep(self) -> None:
        """Do nothing, since systemd ends the other processes of the unit."""

    def fault(self) -> str:
        """Return why zraft must not run this unit; empty if it may."""
        if self._name.removesuffix(".service").endswith("@"):
            return f"{self._name} is a template; name an instance, after the @"
        unit = _show(self._name, (*_RELATIONS, *_SETTINGS))
        name = unit["Id"]
        if unit["LoadState"] == "not-found":
            return f"systemd has no unit {name}; correct the name, or run: systemctl daemon-reload"
        if unit["LoadState"] == "masked":
            return f"{name} is masked; run: systemctl unmask {name}"
        if unit["LoadState"] != "loaded":
            return f"systemd cannot load {name} ({unit['LoadState']}); see: systemctl status {name}"
        return _cannot_be_killed(unit) or _waits_for_node(unit) or _starts_by_itself(unit) or _lacks_rights(name)


def _has_processes(unit: Properties) -> bool:
    """Return whether a unit has processes. ``TasksCurrent`` would tell only on hosts that count them."""
    return bool(unit["ControlGroup"]) and _call(unit["Id"], "Service", "GetProcesses").split()[1] != "0"


def _cannot_be_killed(unit: Properties) -> str:
    name = unit["Id"]
    edit = f"with: systemctl edit {name}"
    if not name.endswith(".service") or unit["Type"] == "oneshot" or unit["RemainAfterExit"] == "yes":
        return f"{name} has no process of its own that zraft could kill; name the service that does the work"
    if unit["KillMode"] in ("none", "process"):
        return f"{name} has KillMode={unit['KillMode']}, so processes outlive it; set KillMode=mixed {edit}"
    if unit["PAMName"]:
        return f"{name} has PAMName, so its processes leave the unit; remove that {edit}"
    return next((f"{name} has {each}=yes; set it to no {edit}" for each in _REFUSALS if unit[each] == "yes"), "")


def _waits_for_node(unit: Properties) -> str:
    """Return a fault if the node's unit is ordered after this one, also through other units that a reboot stops."""
    found = re.search(r"/(zraft[^/\n]*\.service)$", control_groups(os.getpid()), re.MULTILINE)
    if found is None:
        return ""
    name = unit["Id"]
    node = found[1]
    if name == node:
        return f"{name} is the node itself; name the service that it is to run"

    def later(each: Properties) -> list[str]:
        return _listed(each, ["Before"]) if each is unit or each["ActiveState"] != "inactive" else []

    for each in _reached(unit, later):
        if node in later(each):
            link = "" if each is unit else f" through {each['Id']}"
            return (
                f"{node} is ordered after {name}{link}, so each stop would wait for the other;"
                f" remove {each['Id']} from its After="
            )
    return ""


def _starts_by_itself(unit: Properties) -> str:
    name = unit["Id"]
    if unit["UnitFileState"] == "enabled":
        return f"{name} starts by itself at a boot; run: systemctl disable --now {name}"
    for other in _listed(unit, _STARTED_WITH):
        starter = _show(other, _RELATIONS)
        is_trigger = other in _listed(unit, _STARTED_WHILE)
        if is_trigger and other in _listed(unit, _STARTS):
            return f"{name} starts {other}, which can start it again without zraft; remove that dependency"
        if (is_trigger and starter["ActiveState"] == "active") or _starts_at_boot(starter):
            fix = "" if other.endswith(".target") else f", or run: systemctl disable --now {other}"
            return f"{other} starts {name} without zraft; remove that dependency{fix}"
    return ""


def _starts_at_boot(unit: Properties) -> bool:
    starters = _reached(unit, lambda each: _listed(each, _STARTED_WITH))
    return any(_BOOT_TARGETS.intersection(each["Names"].split()) for each in starters)


def _lacks_rights(name: str) -> str:
    """Try a harmless signal, for a process that a unit rarely has. systemd checks the rights first.

    ``systemctl kill`` would not get that far for a unit that is not loaded, which is usual for one that is stopped.
    """
    if os.geteuid() == 0:  # Root needs neither polkit nor D-Bus.
        return ""
    try:
        _call(name, "Unit", "Kill", "si", "control", str(signal.SIGCONT.value))
    except ManagerError as error:
        if any(words in str(error) for words in _DENIED):
            return f"this user may not manage {name}; add a polkit rule, as in: zraft help from-systemd"
        if "No control process" not in str(error):
            raise
    return ""


def _reached(first: Properties, neighbours: Callable[[Properties], Iterable[str]]) -> Iterator[Properties]:
    """Yield a unit, and once each unit that can be reached from it."""
    units = [first]
    seen = {first["Id"]}
    while units:
        yield (unit := units.pop(0))
        names = [name for name in neighbours(unit) if name not in seen]
        seen.update(names)
        units += [_show(name, _RELATIONS) for name in names]


def _listed(unit: Properties, properties: Sequence[str]) -> list[str]:
    """Return the units that these properties name. ``systemctl`` quotes a name with a backslash."""
    return list(dict.fromkeys(name for each in properties for name in shlex.split(unit[each])))


def _show(name: str, properties: Sequence[str]) -> Properties:
    """Return these properties of a unit. One that it lacks is empty."""
    lines = _systemctl("show", f"--property={','.join(properties)}", "--", name).splitlines()
    if not lines:  # In a chroot, systemctl ignores the command, and succeeds.
        raise ManagerError(f"systemctl shows nothing of {name}; this host needs a running systemd")
    return dict.fromkeys(properties, "") | {key: value for key, _, value in (line.partition("=") for line in lines)}


def _call(name: str, interface: str, method: str, *arguments: str) -> str:
    """Call a method of a unit, which systemd loads for that."""
    path = "/org/freedesktop/systemd1/unit/" + "".join(f"_{byte:02x}" for byte in name.encode())
    call = ("call", _BUS_NAME, path, f"{_BUS_NAME}.{interface}", method, *arguments)
    return _client("busctl", "--allow-interactive-authorization=no", *call)


def _systemctl(*arguments: str) -> str:
    return _client("systemctl", "--no-ask-password", *arguments)


def _client(program: str, option: str, verb: str, *arguments: str) -> str:
    try:
        # In a session of its own, the client is not hit by the job's stop signal.
        done = subprocess.run(  # noqa: S603 - without a shell
            [program, option, verb, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            env=os.environ | {"LC_ALL": "C"},
            start_new_session=True,
            check=False,
        )
    except OSError as error:
        raise ManagerError(f"{program} cannot be run: {error.strerror}; this host needs systemd") from error
    if done.returncode:
        raise ManagerError(f"{program} {verb}: {' '.join(done.stderr.split())}")
    return done.stdout
