"""Compares the jobs of the nodes that may run one. No I/O.

Variables are compared by their checksums. What a node cannot tell, such as the release in 0.16, is no difference.
"""

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

from zraft.config.effective import Report, Setting
from zraft.config.job.definition import Script
from zraft.config.places import RUN_DIRECTORY
from zraft.raft.types import NodeId


class Aspect(StrEnum):
    """What may differ between two jobs."""

    COMMAND = "command"
    ENV = "env"
    ENV_FILE = "env_file"
    CHECK = "check"
    GRACE = "grace"
    RELEASE = "release"


class Difference(NamedTuple):
    """An aspect in which nodes differ."""

    aspect: Aspect
    groups: list[list[NodeId]]
    """The nodes of each group agree."""


_CHECK_FIELDS = ("only_leader", "only_one", "required", "interval_ms", "timeout_ms", "start_period_ms", "rise", "fall")


def differences(reports: Mapping[NodeId, Report]) -> Iterator[Difference]:
    """Yield each aspect in which the jobs of these nodes differ."""
    for aspect in Aspect:
        groups: list[list[NodeId]] = []
        for name in sorted(name for name in reports if _is_known(aspect, reports[name])):
            for group in groups:
                if any(_agree(aspect, reports[name], reports[other]) for other in group):
                    group.append(name)
                    break
            else:
                groups.append([name])
        if len(groups) > 1:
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


def _group_text(aspect: Aspect, group: Sequence[NodeId], report: Report) -> str:
    names = " ".join(group)
    if aspect is Aspect.RELEASE:
        return f"{report.release} on {names}"
    if aspect is Aspect.GRACE:
        return f"{_setting(report, 'grace_ms').value / 1_000:g} s on {names}"
    return names


def _setting(report: Report, key: str) -> Setting:
    return report.settings.get(f"hooks.{key}", Setting())


def _is_known(aspect: Aspect, report: Report) -> bool:
    if aspect is Aspect.RELEASE:
        return report.release is not None
    return aspect is not Aspect.ENV_FILE or not _setting(report, "leader.env_file").is_unread_file


def _agree(aspect: Aspect, one: Report, other: Report) -> bool:
    match aspect:
        case Aspect.COMMAND:
            return _is_same_command("leader", one, other)
        case Aspect.ENV | Aspect.ENV_FILE:
            return _setting(one, f"leader.{aspect}").checksum == _setting(other, f"leader.{aspect}").checksum
        case Aspect.CHECK:
            keys = {f"hooks.check.{name}" for name in _CHECK_FIELDS} & one.settings.keys() & other.settings.keys()
            has_same_rules = all(one.settings[key].value == other.settings[key].value for key in keys)
            return has_same_rules and _is_same_command("check", one, other)
        case Aspect.GRACE:
            return _setting(one, "grace_ms").equals(_setting(other, "grace_ms"))
        case Aspect.RELEASE:
            return one.release == other.release


def _is_same_command(event: str, one: Report, other: Report) -> bool:
    """Return whether two scripts have the same words, apart from the directories in which they are installed."""
    words = _words(one, event)
    others = _words(other, event)
    return len(words) == len(others) and all(
        _forms(word, one, event) & _forms(counterpart, other, event)
        for word, counterpart in zip(words, others, strict=True)
    )


def _words(report: Report, event: str) -> list[str]:
    """Return the user's command, without floating IPs, and with only the name of a program that has a full path."""
    script = Script.parse(_setting(report, f"{event}.run").value or ())
    run = script.words
    line = script.line
    try:
        words = [*run] if line is None else [*shlex.split(line.removeprefix("exec ")), *run[3:]]
    except ValueError:  # A comment or a here-document has an open quote.
        words = [*run]
    if words and os.path.isabs(words[0]):
        words[0] = os.path.basename(words[0])
    return words


def _forms(word: str, report: Report, event: str) -> set[str]:
    """Return a word as it is, and with its paths made relative to the script's directory and to the project."""
    home = os.path.dirname(report.file)
    project = os.path.dirname(home) if os.path.basename(home) == RUN_DIRECTORY else home
    roots = filter(None, (_setting(report, f"{event}.cwd").value, project))
    return {word, *(re.sub(rf"(?<![\w./-]){re.escape(root)}(?![\w.-])", ".", word) for root in roots)}
