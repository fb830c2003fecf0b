"""Configuration drift: compares the settings with which nodes run to their file, and to each other.

A node's `Report` has its settings, each with its origin. Of a setting that differs, `runs` is the value with which the
node runs, and `wanted` is the value that it is compared with. A setting *beats the file* if an environment variable or
a flag has set it.
"""

import os
import socket
from collections.abc import Iterator, Mapping

import msgspec

from zraft.client.transport.status import ask_all, is_removed
from zraft.config import Config
from zraft.config.effective import MUST_AGREE, Report, Setting, differences, settings_of
from zraft.config.loading import load_file_alone
from zraft.config.members import with_members
from zraft.config.up_options import DEFAULT_OF_UP
from zraft.errors import ConfigError, ZraftError
from zraft.job import compare
from zraft.job.state import addresses
from zraft.raft.types import NodeId
from zraft.wire.decoding import convert
from zraft.wire.requests import Status

Answers = Mapping[NodeId, Status | None]


def running(config: Config) -> Answers:
    """Return the statuses of the nodes with their settings, for a command that also works without a running cluster."""
    try:
        _, answers = ask_all(with_members(config), settings=True)
        return answers
    except ZraftError:  # No node runs with this configuration, as far as this user can tell. `zraft status` says why.
        return {}


def reports(answers: Answers) -> dict[NodeId, Report]:
    """Return the settings of the nodes that have reported them."""
    return {name: convert(each.settings, Report) for name, each in answers.items() if each and each.settings}


def local_reports(config: Config, answers: Answers) -> dict[NodeId, Report]:
    """Return the settings of the nodes started on this host with this file. Other hosts may have the same path."""
    found = {}
    for name, report in reports(answers).items():
        status = answers[name]
        data = os.path.join(report.settings["storage.directory"].value, name)
        is_here = status is not None and status.host == socket.gethostname()
        # If this user may not look into the directory, assume that the data is there.
        may_have_data = os.path.isdir(data) or not os.access(os.path.dirname(data), os.X_OK)
        if report.file and os.path.realpath(report.file) == os.path.realpath(config.path) and is_here and may_have_data:
            found[name] = report
    return found


def file_warnings(
    config: Config, answers: Answers, *, shown: str | None = None, is_job_restart: bool = False
) -> dict[NodeId, list[str]]:
    """Return, for each node on this host, warnings about running settings that differ from its configuration file.

    An environment variable that only replaces a default does not count as a difference. It does count if the command
    prints the section `shown` of the configuration, and would print another value there. With `is_job_restart`, only
    those settings of hooks count that a restart of the job does not apply.
    """
    found = {}
    own = settings_of(config) if shown else {}  # The settings as this command sees them, with its shell's variables.
    for name, report in local_reports(config, answers).items():
        try:
            written = settings_of(load_file_alone(report.file), name)
        except ConfigError as error:
            found[name] = [f"its file is invalid now: {error.mistakes[0]}"]
            continue
        running = report.settings
        # The options for which the command would print another value than the node runs with.
        misleading = {key for key, _, _ in differences(running, own) if key.startswith(f"{shown}.")}
        found[name] = []
        for key, runs, wanted in differences(running, written):
            only_replaces_default = runs.beats_file and not wanted.is_from_file
            if only_replaces_default and key not in misleading:
                continue
            if not is_job_restart or (key.startswith("hooks.") and not _is_edited_env_file(key, runs, wanted)):
                found[name].append(_describe(key, runs, wanted, report))
        found[name] += [
            f"{key}: runs with {runs}; {wanted} comes from {wanted.origin} in this shell"
            for key, runs, wanted in differences(running, own)
            if key in misleading and wanted.beats_file
        ]
    return found


def _is_edited_env_file(key: str, runs: Setting, wanted: Setting) -> bool:
    """Return whether a setting that differs is an `env_file` with the same path, so that only its content differs."""
    return key.endswith(".env_file") and runs.value == wanted.value


def _describe(key: str, runs: Setting, wanted: Setting, report: Report) -> str:
    """Return the warning for a setting with which a node `runs` while its file has `wanted`, with the fix."""
    if key.endswith(".env_file") and wanted.is_unread_file:
        return f"{key}: {wanted}; repair that file before any restart, since the node does not start without it"
    what = "other variables than the file has" if runs.value == wanted.value else f"{runs}, but the file has {wanted}"
    if not runs.beats_file:
        fix = "zraft cluster restart" if report.is_supervised else "restart the node"
        if key.startswith("hooks."):
            fix = "zraft job restart" if _is_edited_env_file(key, runs, wanted) else "zraft job reload"
        return f"{key}: runs with {what}; to apply the file: {fix}"
    again = "zraft cluster down, then zraft cluster up" if report.is_supervised else "start the node"
    return f"{key}: runs with {what}; {runs.origin} beats the file; to apply the file: {again} without it"


def disagreements(answers: Answers) -> Iterator[str]:
    """Yield a warning for each setting that must be equal on all members, but is not."""
    members = reports({name: each for name, each in answers.items() if each and not is_removed(each, answers.values())})
    for key in MUST_AGREE:
        values = by_text({name: [str(each.settings[key])] for name, each in members.items() if key in each.settings})
        if len(values) > 1:
            listed = ", ".join(f"{value} on {names}" for value, names in values.items())
            yield f"{key} differs between nodes: {listed}; give all the same value, and restart them"
    # For each node with a leader hook: whether it also has a follower hook.
    cleans = {name: _has_hook(each, "follower") for name, each in members.items() if _has_hook(each, "leader")}
    if len({*cleans.values()}) > 1:
        lacking = " ".join(name for name in cleans if not cleans[name])
        yield (
            f"hooks.follower is missing on {lacking}, so nothing undoes the leader hook there; set it as on the others"
        )


def job_reports(answers: Answers) -> dict[NodeId, Report]:
    """Return the settings of the nodes that may run the job, now or after a drain. A tie-breaker never does."""
    candidates = {
        name: each
        for name, each in answers.items()
        if each and each.has_job and not is_removed(each, answers.values())
        if each.condition is None or each.condition.priority > 0
    }
    return reports(candidates)


def job_warning(answers: Answers) -> str:
    """Return in one line how the job differs between the nodes that may run it; empty if it does not."""
    return compare.warning(job_reports(answers))


def _has_hook(report: Report, event: str) -> bool:
    """Return whether the user has configured the hook for `event` on a node."""
    setting = report.settings.get(f"hooks.{event}.run", Setting())
    return setting.value is not None and setting.origin != DEFAULT_OF_UP


def with_warnings(config: Config, answers: Answers) -> dict[NodeId, Status | None]:
    """Return the nodes' statuses, with warnings about configuration drift added."""
    own = file_warnings(config, answers)
    common = list(disagreements(answers))
    about_addresses = addresses.difference(addresses.configured(answers.values()))
    common += [warning for warning in (about_addresses, job_warning(answers)) if warning]
    statuses = dict(answers)
    for name, each in answers.items():
        if each is not None:
            statuses[name] = msgspec.structs.replace(each, warnings=[*each.warnings, *own.get(name, ()), *common])
    return statuses


def by_text(texts: Mapping[NodeId, list[str]]) -> dict[str, str]:
    """Return each text once, with the names of the nodes that have it."""
    all_texts = [text for own in texts.values() for text in own]
    return {text: " ".join(name for name in texts if text in texts[name]) for text in all_texts}
