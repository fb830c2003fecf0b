"""``zraft status``: the state of every node, as the node itself reports it.

`answers` has the status of each node, or None for a node that does not answer. The *verdict* is the summary of the
cluster's health that follows from all of them. A node's *condition* is what it reports of its fitness for the job.
"""

import os
import sys
from typing import Annotated, Any

import msgspec
import typer

from zraft.admin.observe import drift
from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.roles import resolve_role
from zraft.admin.observe.verdict import judge
from zraft.cli.common import durations
from zraft.cli.common.options import NUMBER_MAX, AsJson, ConfigFile
from zraft.cli.common.status_text import Answers, block, job_of, newest_lease, predicted_host_loss, table, warnings_of
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import chosen, find_config, unanswered
from zraft.cli.common.usage import JobCommand, after_dashes
from zraft.cli.supervised import processes as ask_supervisor
from zraft.cli.survey import ask_patiently, processes_behind
from zraft.client.transport.status import (
    about_old_leader,
    ask_all,
    ask_statuses,
    differences,
)
from zraft.config import Config
from zraft.discovery.hostnames import hosts_of
from zraft.errors import ConfigError, Unavailable, ZraftError
from zraft.job.state.runs import run_of
from zraft.job.state.standbys import conditions_of
from zraft.supervisor import unlisted_members
from zraft.text import ascii_json, one_line, wants_colour
from zraft.wire import split_brain
from zraft.wire.fitness import rank_of, rank_word, why_not_fit
from zraft.wire.generations import ORIGINAL
from zraft.wire.names import present
from zraft.wire.requests import Status
lazy from zraft.cli.status_watch import watch

app = typer.Typer(add_completion=False)

_LOG_DEFAULT = 10
_KEYS = (
    *("node", "endpoint", "role", "term", "leader", "voted_for", "commit_index", "last_applied", "last_index"),
    *(
        "election_timer_ms",
        "election_timeout_ms",
        "healthy",
        "uptime_s",
        "pid",
        "version",
        "python",
        "feature_level",
        "http",
        "warnings",
        "store_bytes",
        "store_bytes_max",
        "secrets",
        "machines",
        "host",
        "sync_ms",
        "starved_ms",
        "unconnected",
        "floating_ips",
        "unrecorded",
    ),
)
"""The fields of a node's `Status` that ``--json`` prints."""


class _StatusCommand(JobCommand):
    """Keeps the words after ``--`` apart from NODE, so that the name of a node is never run."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["[OPTIONS]", "[NODE]", "[-- CMD]"]


@app.command(cls=_StatusCommand)
def status(
    context: typer.Context,
    *,
    node: Annotated[
        str | None, typer.Argument(metavar="[NODE]", help="Show this node and its newest log entries.")
    ] = None,
    config_file: ConfigFile = None,
    json: AsJson = False,
    wide: Annotated[
        bool, typer.Option("--wide", help="Add endpoints, votes, process ids and the script lease.")
    ] = False,
    check: Annotated[
        bool, typer.Option("--check", help="Exit with 3 unless exactly one leader serves, and with 1 if FAILING.")
    ] = False,
    strict: Annotated[bool, typer.Option("--strict", help="Exit with 1 unless the status is OK.")] = False,
    watches: Annotated[bool, typer.Option("--watch", help="Report each change until Ctrl-C.")] = False,
    log: Annotated[
        int | None,
        typer.Option("--log", min=0, max=NUMBER_MAX, metavar="N", help="With NODE: how many entries; 10 by default."),
    ] = None,
    timeout: Annotated[
        float,
        typer.Option(
            "--timeout",
            metavar="SECONDS",
            parser=durations.seconds(least=0.001),
            help="How long to wait for each node to answer.",
        ),
    ] = 2.0,
) -> None:
    """Show the health of the cluster and of each node.

    The first lines say who leads, how many failures the cluster tolerates, how the job is, and what to do.

    Exit code 3: no node answers. With --strict and without --check, that is 1 too.

    --watch prints a line at its start, and whenever the health level, the job's node, or the set of nodes that are
    down or not ready to run the job changes. It goes on when no node answers. CMD runs for each line, with
    ZRAFT_VERDICT, ZRAFT_MESSAGE and ZRAFT_JOB_NODE in its environment. If CMD fails or takes more than 20 s, it is
    tried again with the newest message.
    """
    command = after_dashes(context) or []
    if watches:
        if node is not None:
            raise ConfigError("--watch is about the whole cluster, and takes no NODE; a command goes after --")
        if wide or check or strict or log is not None:
            raise ConfigError("--watch does not go with --wide, --check, --strict or --log; leave those out")
        raise typer.Exit(watch(config_file, command, timeout, as_json=json))
    node = _named_node(node, command)
    if check and node is not None:
        raise ConfigError("--check is about the whole cluster, and takes no NODE; leave that out")
    if log is not None and node is None:
        raise ConfigError("--log: name the node whose log to show: zraft status NODE --log N")
    file_config = find_config(config_file)
    config = file_config
    node = node and resolve_role(config, node)
    entry_count = _entry_count(node, log, as_json=json)
    verdict = None
    # Ask all nodes, unless only one is wanted and the file lists it. `answers` gets the nodes to show.
    if node is None or strict or node not in (each.id for each in config.nodes):
        config, answers = ask_patiently(config, entry_count, timeout)
        _note_unlisted(file_config, answers)
        _note_old_leader(answers)
        verdict = judge(answers, processes_behind(config, answers)) if node is None or strict else None
        all_answers = answers
        answers = {name: answers[name] for name in chosen(config, [] if node is None else [node])}
    else:
        answers = ask_statuses(config, [node], entry_count, settings=True, timeout_s=timeout)
        needs_standbys = json and _has_power_off(answers[node])
        all_answers = ask_all(config)[1] if needs_standbys else answers
    split_brain.forget()  # The output reports a split brain itself, so no warning follows it.
    answers = drift.with_warnings(config, answers)
    if json:
        print(as_json(config, answers, with_log=log is not None, verdict=verdict, all_answers=all_answers))
    elif node is None and verdict is not None:
        print_cluster(config, answers, verdict, wide=wide)
    elif node is not None and (answer := answers[node]) is not None:
        print("\n".join(block(answer)))
    if not any(answers.values()):
        # With --strict alone, the same message has exit code 1 instead of 3.
        error = ZraftError(str(_silent(config, node))) if strict and not check else _silent(config, node)
        raise error
    if verdict is not None:
        _enforce(verdict, check=check, strict=strict)


def _enforce(verdict: Verdict, *, check: bool, strict: bool) -> None:
    """Raise the error for ``--check`` or ``--strict``, if the verdict is too bad for that flag."""
    if check and not verdict.serves:
        why = verdict.level if verdict.level is Level.SPLIT_BRAIN else "no leader serves"
        raise Unavailable(f"{why}: {verdict.text}")
    if (check and verdict.level is Level.FAILING) or (strict and verdict.level is not Level.OK):
        raise ZraftError(f"the status is {verdict.level}")


def print_cluster(config: Config, answers: Answers, verdict: Verdict, *, wide: bool) -> None:
    """Print the `verdict` on the cluster's health, and the table. On a terminal, sentences are wrapped at words."""
    colour = wants_colour(sys.stdout.fileno(), os.environ)
    for line in verdict.lines():
        print_wrapped(one_line(line))
    for line in table(config, answers, colour=colour, wide=wide, verdict=verdict):
        if line.startswith("warning: "):
            print_wrapped(line)
        else:
            print(line)


def _note_old_leader(answers: Answers) -> None:
    if about := about_old_leader(answers.values()):
        print_note(about)


def _note_unlisted(written: Config, answers: Answers) -> None:
    """Print a note on members of the cluster that the configuration file does not list."""
    if unlisted_members.find(written, answers):
        for note in unlisted_members.notes(written, answers, ask_supervisor(written)):
            print_note(note)


def _entry_count(node: str | None, log: int | None, *, as_json: bool) -> int:
    """Return how many log entries to ask for. `log` is the value of ``--log``."""
    if node is None:
        return 0
    if log is None and not as_json:
        return _LOG_DEFAULT
    return log or 0


def _has_power_off(status: Status | None) -> bool:
    return status is not None and status.host_loss is not None and status.host_loss.power_off_ms is not None


def _named_node(node: str | None, rest: list[str]) -> str | None:
    """Return NODE, which may also follow ``--``."""
    words = rest if node is None else [node, *rest]
    if len(words) > 1:
        raise ConfigError("a command needs --watch: zraft status --watch -- CMD...")
    return words[0] if words else None


def _silent(config: Config, node: str | None) -> Unavailable:
    """Return the error for a cluster or a node that does not answer; the supervisor may know why."""
    if node is not None:
        process = ask_supervisor(config).get(node)
        if process is not None and process.state != "running":
            verb = "resume" if process.state == "paused" else "start"
            return Unavailable(
                f"{node} is {process.state}{f' ({process.reason})' if process.reason else ''}."
                f" Run: zraft cluster {verb} {node}"
            )
    return unanswered(config, node)


def as_json(
    config: Config,
    answers: Answers,
    *,
    with_log: bool = False,
    verdict: Verdict | None = None,
    all_answers: Answers | None = None,
) -> str:
    """Return the output of ``zraft status --json``.

    A node that does not answer is listed as not healthy, with null for unknown values. If `answers` has only some
    nodes, `all_answers` has the standbys too, on which the predicted failover depends.
    """
    nodes = []
    hosts = hosts_of(answers.values())
    conditions = conditions_of(answers.values())
    for name, answer in answers.items():
        reported: dict[str, Any] = msgspec.to_builtins(answer) if answer is not None else {}
        shown = {key: reported.get(key) for key in _KEYS}
        shown |= {
            "node": name,
            "endpoint": present(config.node(name).client),
            "healthy": reported.get("healthy", False),
        }
        shown["host"] = reported.get("host") or hosts.get(name)
        shown["generation"] = None if answer is None or answer.generation == ORIGINAL else answer.generation._asdict()
        # From here on, `a and b` gives None, and so null, if the node has not answered or has not reported `a`. A node
        # "stays out" if it runs but takes no part in the cluster.
        shown["stays_out"] = answer and bool(answer.stays_out)
        shown["warnings"] = answer and warnings_of(answer, answers)
        condition = conditions.get(name)
        shown["priority"] = condition and condition.priority
        shown["drained"] = condition and condition.is_drained
        shown["fitness"] = condition and rank_word(rank_of(condition))
        shown["fitness_reason"] = condition and why_not_fit(condition)
        loss = predicted_host_loss(answer, all_answers or answers)
        shown["host_loss_ms"] = loss and (loss.power_off_ms or loss.pause_ms)
        run = run_of(answer) if answer and answer.has_job else None
        shown["readiness"] = run and run.readiness
        shown["script_command"], shown["script_pid"] = job_of(answer)
        shown["script_restarts"] = answer and answer.script and answer.script.restarts
        if run is not None and run.told.finishing is not None:  # `told` is the run as its node has reported it.
            shown["finishing"] = msgspec.to_builtins(run.told.finishing)
        if with_log:
            shown["log"] = reported.get("log", [])
        nodes.append(shown)
    lease = newest_lease(answers)
    # "office" is the script lease.
    document = {"cluster": config.cluster.name, "nodes": nodes, "office": lease and msgspec.to_builtins(lease)}
    if verdict is not None:
        document["verdict"] = {**verdict.as_keys(), "serves": verdict.serves}
    document["differences"] = msgspec.to_builtins(differences(answers.values()))
    return ascii_json(msgspec.json.format(msgspec.json.encode(document), indent=2))
