"""Builds the shell command that runs a node's *cleanup hook*: the user's follower hook, or else the stop hook.

A command prints it when a node has exited, or has lost that hook, before the service was stopped.

A *release* is the directory to which a link such as ``current`` points. A cleanup must run in the release in which the
service was started, so a pending cleanup records where the `links` pointed then; see `zraft.system.links`.
"""

import os
import shlex

from zraft.config.effective import Report
from zraft.config.job.definition import Arguments
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.programs import FINDING, HookSettings, Program, RunContext, run_order
from zraft.job import bundled
from zraft.job.compare import reported_job
from zraft.raft.types import NodeId, Term
from zraft.system.links import as_it_stood


def stop_advice(node: NodeId, report: Report, links: str, term: Term) -> str:
    """Return how to run the cleanup of a node with the settings `report`, in the release of `links`; empty if none.

    The command has the variables that zraft sets. The user's own are left out, because they may hold secrets.
    """
    job = reported_job(report)
    own = [event for event in CLEANUP_EVENTS if (hook := job.scripts.get(event)) and not bundled.is_default(hook)]
    event = next((each for each in own if job.scripts[each].command is not None), None)
    if event is None:
        return ""
    hook = job.scripts[event]
    assert hook.command is not None, "the hook was chosen for its command"
    cwd = hook.cwd or os.path.dirname(report.file)
    program = hook.command.program
    if isinstance(hook.command, Arguments) and "/" in program:
        program = as_it_stood(os.path.join(cwd, program), links)
    hooks = job.hooks()
    settings = HookSettings(
        node=node,
        cluster=report.settings["cluster.name"].value,
        programs={event: Program((program, *hook.command.arguments), hooks.timeout_of(event))},
        grace_ms=hooks.grace_ms,
        # Of the variables of the node, keep those with which zraft commands in the hook find the cluster.
        base_env={each.origin: str(each) for each in report.settings.values() if each.origin in FINDING},
        config_path=report.file,
        endpoints={},
    )
    # The node goes from leader to follower, because it shuts down. `run_order` builds what it would send to its guard.
    context = RunContext("follower", "leader", term, "shutdown", leader=None, leader_before=None, commit_index=0)
    order = run_order(settings, event, 1, context)
    variables = " ".join(f"{name}={_quoted(text)}" for name, text in order["env"].items() if name.startswith("ZRAFT_"))
    line = f"cd {_quoted(as_it_stood(cwd, links))} && export {variables} && {' '.join(map(_quoted, order['argv']))}"
    needs = f"The hook also needs the variables of {hook.env_file}. " if hook.env_file else ""
    return f"{needs}To stop it: ({line})"


def _quoted(word: str) -> str:
    """Return a word for the shell, on one line, because each line of a message gets a prefix."""
    if "\n" not in word:
        return shlex.quote(word)
    escaped = word.replace("\\", "\\\\").replace("\n", "\\n")
    return f'"$(printf %b {shlex.quote(escaped)})"'
