"""Finds the services that a change of the job leaves running, and builds the command that stops each.

Some jobs are a *pair* of hooks: a leader hook that starts a service and exits, and a *cleanup hook* that stops it. The
cleanup hook is the user's follower hook, or else the stop hook.

``zraft job set`` restarts the nodes, and each runs the old cleanup hook as it shuts down. If that fails, the node
restarts with a pending cleanup (a `Debt`), which the hooks of the new job may be unable to carry out. The node reports
the pending cleanup, but only the command still knows the old hooks. This module puts the two together.

A *release* is the directory to which a link such as ``current`` points. A cleanup must run in the release in which the
service was started, so a pending cleanup records where the `links` pointed then; see `zraft.system.links`.

A `Report` is the settings that a node runs with, as it reports them in its status.
"""

import os
import shlex
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from typing import NamedTuple

from zraft.config.effective import Report
from zraft.config.job.definition import Arguments, Command, Mode
from zraft.hooks.deciding.debts import Debt
from zraft.hooks.guard.script_lease import CLEANERS
from zraft.hooks.programs import FINDING, HookSettings, Program, RunContext, run_order
from zraft.job import bundled
from zraft.job.compare import reported_job
from zraft.raft.types import NodeId, Term
from zraft.system.links import as_it_stood, left_releases
from zraft.wire.decoding import convert


class Fate(Enum):
    """What a node does about an old service after its restart."""

    GIVEN_UP = auto()
    """The new job has other hooks, so the node no longer tries to stop the service."""
    RETRIED = auto()
    """The new job has the same cleanup hook, so the node runs it again."""
    MISSED = auto()
    """Only the cleanup hook is new, but it runs in another release than the leader hook did."""
    UNKNOWN = auto()
    """The node does not answer."""


class OldService(NamedTuple):
    """A service that may still be up on a node, and the command that stops it."""

    node: NodeId
    fate: Fate
    command: str
    """The cleanup hook, for the JSON of ``zraft job set``.

    It is a shell line as it was typed, or a program with event, role and node as its arguments.
    """
    directory: str
    """The working directory of the cleanup hook."""
    argv: tuple[str, ...]
    """The program and arguments with which the node would run the cleanup hook."""
    variables: Mapping[str, str]
    """The environment variables that zraft sets. The user's own are left out, because they may hold secrets."""
    env_file: str | None = None

    @property
    def stop_line(self) -> str:
        """The shell line that stops the service."""
        variables = " ".join(f"{name}={_quoted(value)}" for name, value in self.variables.items())
        return f"cd {_quoted(self.directory)} && export {variables} && {' '.join(map(_quoted, self.argv))}"

    @property
    def advice(self) -> str:
        """How to stop the service, ending with the command."""
        needs = f"The hook also needs the variables of {self.env_file}. " if self.env_file else ""
        return f"{needs}To stop it: ({self.stop_line})"

    @property
    def text(self) -> str:
        """What has happened, and what to do."""
        why = _WHY[self.fate]
        return f"the old service may still be up on {self.node}, since {why}. {self.advice}"


_FORGOTTEN = "zraft will not try again, and later commands will not know of it"
_WHY = {
    Fate.GIVEN_UP: f"its cleanup has not succeeded; {_FORGOTTEN}",
    Fate.RETRIED: f"its cleanup had not succeeded by the restart; once the new job starts there, {_FORGOTTEN}",
    Fate.MISSED: f"it was started in another release than the new follower hook runs in; {_FORGOTTEN}",
    Fate.UNKNOWN: f"that node does not say whether its cleanup has succeeded; {_FORGOTTEN}",
}


class _Script(NamedTuple):
    """The settings by which two hooks count as the same."""

    event: str
    command: Command
    cwd: str
    env_file: str | None
    """This counts too, because one of its variables may name the service."""


def replaces_pair(old: Report, new: Report) -> bool:
    """Return whether the `old` settings may be a pair, and the `new` ones have another leader hook or no cleanup."""
    if not _may_be_pair(old):
        return False
    return _own_hook(old, "leader") != _own_hook(new, "leader") or _cleanup_hook(new) is None


def left_behind(
    before: Mapping[NodeId, Report], after: Mapping[NodeId, Report], saved: Report, term: Term
) -> Iterator[OldService]:
    """Yield the services that may be up, from the nodes' settings before and after they restart with `saved`.

    `term` is the newest known one, which the advised commands pass to the hook.
    """
    for name, old in before.items():
        cleanup = _cleanup_hook(old)
        if cleanup is None or not _may_be_pair(old):
            continue
        if name not in after:
            if replaces_pair(old, saved):
                yield _old_service(name, Fate.UNKNOWN, old, cleanup, links="", term=term)
            continue
        for debt in convert(after[name].debts_at_start, list[Debt]):
            # Old data: a run that was recorded up to 0.17 names no job, and may have started a service too.
            may_have_service = debt.is_lasting or not debt.job
            if may_have_service and (fate := _fate(debt, old, after[name])):
                yield _old_service(name, fate, old, cleanup, links=debt.links, term=term)


def stop_advice(node: NodeId, report: Report, links: str, term: Term) -> str:
    """Return how to run a node's cleanup in the release of these `links`; empty without a cleanup."""
    cleanup = _cleanup_hook(report)
    if cleanup is None:
        return ""
    return _old_service(node, Fate.RETRIED, report, cleanup, links=links, term=term).advice


def _fate(debt: Debt, old: Report, new: Report) -> Fate | None:
    """Return what a node with the `new` settings does about a pending cleanup; None if it carries it out as usual."""
    cleanup = _cleanup_hook(new)
    if replaces_pair(old, new):
        return Fate.RETRIED if cleanup == _cleanup_hook(old) else Fate.GIVEN_UP
    is_cleanup_new = cleanup != _cleanup_hook(old)
    return Fate.MISSED if is_cleanup_new and left_releases(debt.links) else None


def _old_service(node: NodeId, fate: Fate, report: Report, cleanup: _Script, *, links: str, term: Term) -> OldService:
    """Return the service, with the arguments and variables that its node would give the cleanup hook at a shutdown."""
    program = cleanup.command.program
    command = str(cleanup.command)
    if isinstance(cleanup.command, Arguments):
        # `as_it_stood` resolves a path with the links as they pointed when the service was started.
        program = as_it_stood(os.path.join(cleanup.cwd, program), links) if "/" in program else program
        command = str(Arguments(program, (*cleanup.command.arguments, cleanup.event, "follower", node)))
    hooks = reported_job(report).hooks()
    settings = HookSettings(
        node=node,
        cluster=report.settings["cluster.name"].value,
        programs={cleanup.event: Program((program, *cleanup.command.arguments), hooks.timeout_of(cleanup.event))},
        grace_ms=hooks.grace_ms,
        # Of the variables of the node, keep those with which zraft commands in the hook find the cluster.
        base_env={each.origin: str(each) for each in report.settings.values() if each.origin in FINDING},
        config_path=report.file,
        endpoints={},
    )
    # The node goes from leader to follower, because it shuts down. `run_order` builds what it would send to its guard.
    context = RunContext("follower", "leader", term, "shutdown", leader=None, leader_before=None, commit_index=0)
    order = run_order(settings, cleanup.event, 1, context)
    variables = {name: value for name, value in order["env"].items() if name.startswith("ZRAFT_")}
    directory = as_it_stood(cleanup.cwd, links)
    return OldService(node, fate, command, directory, tuple(order["argv"]), variables, cleanup.env_file)


def _quoted(word: str) -> str:
    """Return a word for the shell, on one line, because each line of a message gets a prefix."""
    if "\n" not in word:
        return shlex.quote(word)
    escaped = word.replace("\\", "\\\\").replace("\n", "\\n")
    return f'"$(printf %b {shlex.quote(escaped)})"'


def _may_be_pair(report: Report) -> bool:
    """Return whether the settings have a leader hook of the user that may exit after its start, and a cleanup hook."""
    job = reported_job(report)
    if not bundled.is_own(job.leader):
        return False
    return bundled.job_mode(job) in (None, Mode.ONESHOT) and _cleanup_hook(report) is not None


def _cleanup_hook(report: Report) -> _Script | None:
    """Return the user's follower hook, or else the stop hook; None if there is neither."""
    return next(filter(None, (_own_hook(report, event) for event in CLEANERS)), None)


def _own_hook(report: Report, event: str) -> _Script | None:
    """Return the user's own hook for an event; None if there is none, or it comes with zraft."""
    script = reported_job(report).scripts.get(event)
    if script is None or script.command is None or bundled.is_default(script):
        return None
    return _Script(event, script.command, script.cwd or os.path.dirname(report.file), script.env_file)
