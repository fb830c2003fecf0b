"""Compares jobs: the saved one with an edit, a node's with its file, and those of several hosts. No I/O.

All three go over every field of `Job`, so a new field is compared without further code. Nodes report variables only as
checksums. What a node cannot tell, such as a field that its version lacks, is no difference.

A *script* is a hook, or the health check. An *aspect* is the name under which users see a difference; it may stand for
several fields.
"""

import os
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec.structs import asdict

from zraft.config import HookCheck, HookProgram, Hooks
from zraft.config.effective import Report, Setting
from zraft.config.job.definition import Command, Job, Mode, ShellLine, settings_in
from zraft.config.places import RUN_DIRECTORY
from zraft.config.schema import PROGRAMS
from zraft.config.up_options import DEFAULT_OF_UP
from zraft.job.bundled import job_mode
from zraft.raft.types import NodeId

Values = dict[str, Any]
"""The fields of a job, by keys such as ``leader.mode``."""
UNKNOWN = sentinel("UNKNOWN")
"""The value of a field that a node does not report."""
MAY_DIFFER_BETWEEN_HOSTS = (
    # Each host has its own paths. The content of that file is compared.
    "cwd",
    "env_file",
    # They may name the host's interface, so `zraft.job.state.addresses` compares them.
    "floating_ips",
    # These describe the host, and not the job.
    "yield_after_ms",
    "kill_margin_ms",
    "clock_drift_max",
    "check_permissions",
)
EXCHANGED_IN_PLACE = frozenset({"check", "leader_changed", "candidate"})
"""The scripts that a node exchanges while the job keeps running."""
_ENV_FILE_CONTENT = "env_file_content"


def part_of(key: str) -> str:
    """Return the first component below ``hooks`` of a key: ``leader`` for ``hooks.leader.run``."""
    return key.removeprefix("hooks.").partition(".")[0]


def differing_keys(one: Values, other: Values, *, but: Collection[str] = ()) -> list[str]:
    """Return the keys in which two jobs differ, apart from the fields that `but` names, and `UNKNOWN` values."""
    keys = []
    for key in one | other:
        _, _, field = key.rpartition(".")
        is_known = one.get(key) is not UNKNOWN and other.get(key) is not UNKNOWN
        if field not in but and is_known and one.get(key) != other.get(key):
            keys.append(key)
    return keys


def values_of(job: Job) -> Values:
    """Return the fields of a job by key. Those of a script are left out if they have their default values."""
    values: Values = {}
    for event, script in job.scripts.items():
        # `as_written` is only another spelling of the command. Taking it as its own default leaves it out.
        default = asdict(type(script)()) | {"as_written": script.as_written}
        values |= {f"{event}.{name}": value for name, value in asdict(script).items() if value != default[name]}
    return values | {name: value for name, value in asdict(job).items() if name not in PROGRAMS}


# -- the job with which a node runs ------------------------------------------------------------------------------------


def reported_job(report: Report) -> Job:
    """Return the job of a node, without the values of variables, and without the samples of ``cluster up``."""
    fields = _reported_fields(report, "hooks", Hooks)
    for event in PROGRAMS:
        run = _setting(report, f"{event}.run")
        if run.value and run.origin != DEFAULT_OF_UP:
            kind = HookCheck if event == "check" else HookProgram
            settings = _reported_fields(report, f"hooks.{event}", kind)
            settings["run"] = tuple(run.value)
            fields[event] = kind(**settings)
    return Job.of(Hooks(**fields))


def reported_values(report: Report) -> Values:
    """Return `reported_job` as values by key, with the effective mode, and checksums in place of the variables."""
    job = reported_job(report)
    values = values_of(job)
    # Collect the keys that are UNKNOWN if the report lacks them.
    names = [name for name in Job.__struct_fields__ if name not in PROGRAMS]
    for event, script in job.scripts.items():
        file = _setting(report, f"{event}.env_file")
        values[f"{event}.env"] = _setting(report, f"{event}.env").checksum or None
        values[f"{event}.{_ENV_FILE_CONTENT}"] = UNKNOWN if file.is_unread_file else file.checksum or None
        names += [f"{event}.{name}" for name in settings_in(script)]
    if job.leader is not None:
        values["leader.mode"] = job_mode(job)
    return values | {name: UNKNOWN for name in names if f"hooks.{name}" not in report.settings}


def _reported_fields(report: Report, prefix: str, kind: type[Hooks | HookProgram | HookCheck]) -> dict[str, Any]:
    """Return the fields of the section `kind` for which the report has a value under `prefix`."""
    found = {name: report.settings.get(f"{prefix}.{name}", Setting()).value for name in kind.__struct_fields__}
    return {name: value for name, value in found.items() if value is not None}


def _setting(report: Report, key: str) -> Setting:
    return report.settings.get(f"hooks.{key}", Setting())


# -- several hosts -----------------------------------------------------------------------------------------------------


class Difference(NamedTuple):
    """An aspect in which nodes differ."""

    aspect: str
    """Such as ``mode`` or ``follower.command``. The values are those of ``zraft job status --json``."""
    groups: list[list[NodeId]]
    """The nodes of each group agree."""


class _Host(NamedTuple):
    """The job of one host, and the path of its configuration file."""

    values: Values
    file: str

    @classmethod
    def of(cls, report: Report) -> _Host:
        job = reported_job(report)
        # The other hooks have the job's general timeout, unless the reported values name their own.
        timeouts = {f"{event}.timeout_ms": job.timeout_ms for event in job.scripts if event not in ("leader", "check")}
        values = timeouts | reported_values(report)
        mode = {"leader.mode": values.get("leader.mode") or Mode.ANY}
        return cls(values | mode | {"release": report.release or UNKNOWN}, report.file)


def differences(reports: Mapping[NodeId, Report]) -> Iterator[Difference]:
    """Yield each aspect in which the jobs of these nodes differ.

    It compares each pair of nodes, and then sorts the nodes into groups for each aspect that any pair has shown.
    """
    hosts = {name: _Host.of(reports[name]) for name in sorted(reports)}
    aspects_by_pair = {
        (one, other): _aspects(hosts[one], hosts[other]) for one in hosts for other in hosts if one < other
    }
    for aspect in dict.fromkeys(aspect for each in aspects_by_pair.values() for aspect in each):
        groups: list[list[NodeId]] = []
        # A node that differs from none of the others does not report this aspect, so it is in no group.
        for name in sorted({name for pair, aspects in aspects_by_pair.items() if aspect in aspects for name in pair}):
            # Find the first group with whose members this node agrees.
            group = next(
                (each for each in groups if all(aspect not in aspects_by_pair[other, name] for other in each)), []
            )
            if not group:  # The node agrees with no group so far.
                groups.append(group)
            group.append(name)
        yield Difference(aspect, groups)


def warning(reports: Mapping[NodeId, Report]) -> str:
    """Return the line that names all differences; empty if there is none."""
    parts = []
    for aspect, groups in differences(reports):
        sides = [_group_text(aspect, group, reports[group[0]]) for group in groups]
        parts.append(f"{aspect} ({' vs '.join(sides)})")
    if not parts:
        return ""
    return (
        f"the job differs between nodes: {', '.join(parts)}; if that is not intended, see zraft job show on each host"
    )


def _group_text(aspect: str, group: Sequence[NodeId], report: Report) -> str:
    """Return the names of the nodes in a group, after their value if the aspect has a short one."""
    job = reported_job(report)
    shown = {"release": report.release, "grace": f"{job.grace_ms / 1_000:g} s"}
    shown["stop_grace"] = "none" if job.stop_grace_ms is None else f"{job.stop_grace_ms / 1_000:g} s"
    if job.leader is not None:
        shown["mode"] = job_mode(job) or Mode.ANY
    names = " ".join(group)
    return f"{shown[aspect]} on {names}" if aspect in shown else names


def _aspects(one: _Host, other: _Host) -> list[str]:
    """Return the aspects in which two hosts differ. If only one has a script, only its command counts."""
    found = []
    for key in differing_keys(one.values, other.values, but=MAY_DIFFER_BETWEEN_HOSTS):
        event, _, name = key.rpartition(".")
        if name == "command":
            differs = not _is_same_command(event, one, other)
        else:
            # A setting counts if both hosts have the script, or if it belongs to no script.
            differs = (f"{event}.command" in one.values) == (f"{event}.command" in other.values)
        if differs:
            found.append(_aspect_of(key))
    return found


def _aspect_of(key: str) -> str:
    """Return the name under which users see a difference in this key."""
    if key.endswith(_ENV_FILE_CONTENT):  # The scripts usually share one file.
        return "env_file"
    if key.startswith("check.") and key != "check.env":
        return "check"
    return key.removesuffix("_ms") if key in ("grace_ms", "stop_grace_ms") else key.removeprefix("leader.")


def _is_same_command(event: str, one: _Host, other: _Host) -> bool:
    """Return whether two scripts have the same words, apart from the directories in which they are installed."""
    words = _words(one.values.get(f"{event}.command"))
    others = _words(other.values.get(f"{event}.command"))
    return len(words) == len(others) and all(
        _spellings(word, one, event) & _spellings(counterpart, other, event)
        for word, counterpart in zip(words, others, strict=True)
    )


def _words(command: Command | None) -> list[str]:
    """Return the words of a command, with only the name of a program that has a full path."""
    words = [] if command is None else [command.program, *command.arguments]
    if isinstance(command, ShellLine):
        with suppress(ValueError):  # A comment or a here-document has an open quote.
            words = [*shlex.split(command.line.removeprefix("exec ")), *command.parameters]
    if words and os.path.isabs(words[0]):
        words[0] = os.path.basename(words[0])
    return words


def _spellings(word: str, host: _Host, event: str) -> set[str]:
    """Return a word as it is, and with its paths made relative to the script's directory and to the project."""
    home = os.path.dirname(host.file)
    project = os.path.dirname(home) if os.path.basename(home) == RUN_DIRECTORY else home
    roots = filter(None, (host.values.get(f"{event}.cwd"), project))
    # Replace each root by "." where it stands as a whole path, or as the beginning of one.
    return {word, *(re.sub(rf"(?<![\w./-]){re.escape(root)}(?![\w.-])", ".", word) for root in roots)}
