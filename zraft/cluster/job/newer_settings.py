"""The settings that processes of an older release refuse, and the advice to upgrade them. No I/O."""

import re
from collections.abc import Callable, Iterable
from typing import NamedTuple

from zraft.config.job.definition import Job


class _Setting(NamedTuple):
    """A setting of the job that older releases do not have."""

    flag: str
    since: tuple[int, int]
    """The first release that has it."""
    is_in: Callable[[Job], bool]
    refusal: str
    """A pattern for the error with which an older supervisor refuses the file."""


def _signals_main(job: Job) -> bool:
    """Return whether any hook has ``--signal-to main``."""
    hooks = (job.leader, job.follower, job.stop, job.candidate, job.leader_changed, job.power_off)
    return any(hook is not None and hook.sigterm == "main" for hook in hooks)


_SETTINGS = (
    _Setting(
        "--stop-grace", (0, 19), lambda job: job.stop_grace_ms is not None, r"hooks\.stop_grace_ms: no such option"
    ),
    _Setting(
        "--signal-to main", (0, 20), _signals_main, r"\.sigterm: (must be all or group, not 'main'|no such option)"
    ),
    _Setting("--power-off-script", (0, 20), lambda job: job.power_off is not None, r"hooks\.power_off: no such option"),
    _Setting(
        "--on-power-off-failure",
        (0, 20),
        lambda job: job.on_power_off_failure != "wait",
        r"hooks\.on_power_off_failure: no such option",
    ),
)


def unknown_to_nodes(job: Job, versions: Iterable[str]) -> list[str]:
    """Return the flags of the job's settings that a node with one of these versions of zraft does not know."""
    releases = [_release(version) for version in versions]
    return [each.flag for each in _SETTINGS if each.is_in(job) and any(release < each.since for release in releases)]


def unknown_to_supervisor(refusal: str) -> list[str]:
    """Return the flags of the settings that a supervisor has refused only because it runs an older release."""
    return [each.flag for each in _SETTINGS if re.search(each.refusal, refusal)]


def upgrade_advice(who: str, flags: Iterable[str], where: str = "") -> str:
    """Return why `who` must be upgraded, and how. `where` is what commands need to find the cluster."""
    return (
        f"{who} must be upgraded first, since the running version of zraft has no {' and no '.join(flags)}."
        f" Run: zraft cluster down{where} && zraft cluster up --detach{where}"
    )


def _release(version: str) -> tuple[int, ...]:
    """Return the first two numbers of a version. The first release reports none, which sorts before all others."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])
