"""Finds the services that a change of the job leaves behind.

A *pair* is a start script with its stop script. A node runs the old stop script as it shuts down. If that fails, the
node starts with a debt, which the new job cannot settle. The node reports that debt, and this module puts it beside the
old definition, which only the command still knows.
"""

import os
import shlex
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from typing import NamedTuple

from zraft.config.effective import Report
from zraft.config.job.definition import Arguments, Command, Mode, mode_of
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
    RETRIED = auto()
    """The new job has the same stop script."""
    MISSED = auto()
    """Only the stop script is new, but it runs in another release than the start script did."""
    UNKNOWN = auto()
    """The node does not answer."""


class OldService(NamedTuple):
    """A service that may still be up on a node, and the command that stops it."""

    node: NodeId
    fate: Fate
    command: str
    """For the JSON of ``zraft job set``: a shell line as it was typed, or a program with event, role and node."""
    directory: str
    argv: tuple[str, ...]
    """What the node would start."""
    variables: Mapping[str, str]
    """Those that zraft sets. The user's own may hold secrets."""
    env_file: str | None = None

    @property
    def stop_line(self) -> str:
        """The shell line that stops it."""
        variables = " ".join(f"{name}={_quoted(value)}" for name, value in self.variables.items())
        return f"cd {_quoted(self.directory)} && export {variables} && {' '.join(map(_quoted, self.argv))}"

    @property
    def advice(self) -> str:
        """How to stop it, ending with the command."""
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
    event: str
    command: Command
    cwd: str
    env_file: str | None
    """A variable may name the service."""


def replaces_pair(old: Report, new: Report) -> bool:
    """Return whether the `old` settings may be a pair, and the `new` ones have another job, or no stop script."""
    if not _may_be_pair(old):
        return False
    return _script(old, "leader") != _script(new, "leader") or _cleaner(new) is None


def left_behind(
    before: Mapping[NodeId, Report], after: Mapping[NodeId, Report], saved: Report, term: Term
) -> Iterator[OldService]:
    """Yield the services that may be up, from the nodes' settings before and after they restart with `saved`.

    `term` is the newest known one, which the advised commands pass to the hook.
    """
    for name, old in before.items():
        cleaner = _cleaner(old)
        if cleaner is None or not _may_be_pair(old):
            continue
        if name not in after:
            if replaces_pair(old, saved):
                yield _old_service(name, Fate.UNKNOWN, old, cleaner, links="", term=term)
            continue
        for debt in convert(after[name].debts_at_start, list[Debt]):
            if (debt.is_lasting or not debt.job) and (fate := _fate(debt, old, after[name])):
                yield _old_service(name, fate, old, cleaner, links=debt.links, term=term)


def stop_advice(node: NodeId, report: Report, links: str, term: Term) -> str:
    """Return how to run a node's cleanup in the release of these `links`; empty without a cleanup."""
    cleaner = _cleaner(report)
    return "" if cleaner is None else _old_service(node, Fate.RETRIED, report, cleaner, links=links, term=term).advice


def _fate(debt: Debt, old: Report, new: Report) -> Fate | None:
    cleaner = _cleaner(new)
    if replaces_pair(old, new):
        return Fate.RETRIED if cleaner == _cleaner(old) else Fate.GIVEN_UP
    return Fate.MISSED if cleaner != _cleaner(old) and left_releases(debt.links) else None


def _old_service(node: NodeId, fate: Fate, report: Report, cleaner: _Script, *, links: str, term: Term) -> OldService:
    """Return the service with the arguments and variables of the order that its node would give at a shutdown."""
    program = cleaner.command.program
    command = str(cleaner.command)
    if isinstance(cleaner.command, Arguments):
        program = as_it_stood(os.path.join(cleaner.cwd, program), links) if "/" in program else program
        command = str(Arguments(program, (*cleaner.command.arguments, cleaner.event, "follower", node)))
    hooks = reported_job(report).hooks()
    settings = HookSettings(
        node=node,
        cluster=report.settings["cluster.name"].value,
        programs={cleaner.event: Program((program, *cleaner.command.arguments), hooks.timeout_of(cleaner.event))},
        grace_ms=hooks.grace_ms,
        base_env={each.origin: str(each) for each in report.settings.values() if each.origin in FINDING},
        config_path=report.file,
        endpoints={},
    )
    context = RunContext("follower", "leader", term, "shutdown", leader=None, leader_before=None, commit_index=0)
    order = run_order(settings, cleaner.event, 1, context)
    variables = {name: value for name, value in order["env"].items() if name.startswith("ZRAFT_")}
    directory = as_it_stood(cleaner.cwd, links)
    return OldService(node, fate, command, directory, tuple(order["argv"]), variables, cleaner.env_file)


def _quoted(word: str) -> str:
    """Return a word for the shell, on one line, because each line of a message gets a prefix."""
    if "\n" not in word:
        return shlex.quote(word)
    escaped = word.replace("\\", "\\\\").replace("\n", "\\n")
    return f'"$(printf %b {shlex.quote(escaped)})"'


def _may_be_pair(report: Report) -> bool:
    leader = reported_job(report).leader
    if leader is None or not bundled.is_own(leader):
        return False
    return mode_of(leader) in (None, Mode.ONESHOT) and _cleaner(report) is not None


def _cleaner(report: Report) -> _Script | None:
    return next(filter(None, (_script(report, event) for event in CLEANERS)), None)


def _script(report: Report, event: str) -> _Script | None:
    """Return the user's own script for an event."""
    script = reported_job(report).scripts.get(event)
    if script is None or script.command is None or bundled.is_default(script):
        return None
    return _Script(event, script.command, script.cwd or os.path.dirname(report.file), script.env_file)
