"""``zraft status``: the state of every node, as the node itself reports it."""

import os
import sys
from collections.abc import Iterable, Mapping
from textwrap import wrap
from typing import Annotated, Any

import msgspec
import typer

from zraft.cli.common.options import NUMBER_MAX, AsJson, ConfigFile
from zraft.cli.common.target import chosen, find_config, unanswered
from zraft.cli.common.terminal import Line, duration, grid, text_or_dash
from zraft.cli.supervised import processes as ask_supervisor
from zraft.client.observe import addresses, drift
from zraft.client.observe.roles import resolve_role, role_word
from zraft.client.observe.runs import run_state
from zraft.client.observe.service import conditions_of, priorities_differ
from zraft.client.observe.verdict import Level, ProcessState, Verdict, judge
from zraft.client.observe.votercount import STAYS_OUT
from zraft.client.transport.sides import main_side, split_brain
from zraft.client.transport.status import (
    TIMEOUT_S,
    StoreUse,
    ask_all,
    ask_statuses,
    differences,
    grown,
    is_removed,
    machine_texts,
)
from zraft.config import Config
from zraft.discovery.hostnames import hosts_of, with_hosts
from zraft.errors import ConfigError, KeyRefused, Unavailable, ZraftError
from zraft.hooks import hostloss, summary
from zraft.raft.policy import Rank
from zraft.text import ascii_json, one_line, wants_colour
from zraft.wire import splitbrain
from zraft.wire.fitness import Condition, rank_of, rank_word, why_not_fit
from zraft.wire.generations import ORIGINAL
from zraft.wire.names import present
from zraft.wire.requests import StallReason, Status
from zraft.wire.scriptlease import LeaseView, ScriptRun

app = typer.Typer(add_completion=False)

COLUMNS = 80
"""Most terminals have as many."""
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
    ),
)
_HEADERS = (
    "NODE",
    "ENDPOINT",
    "ROLE",
    "TERM",
    "LEADER",
    "VOTED",
    "COMMIT",
    "APPLIED",
    "LAST",
    "HEALTHY",
    "UPTIME",
    "PID",
    "HOST",
)
_WIDE = ("ENDPOINT", "VOTED", "PID")
"""Columns that only --wide shows. Without them, the table fits 80 columns."""
_PLAIN = "none"

Answers = Mapping[str, Status | None]


@app.command()
def status(
    *,
    node: Annotated[
        str | None, typer.Argument(metavar="[NODE]", help="Show this node and its newest log entries.")
    ] = None,
    config_file: ConfigFile = None,
    json: AsJson = False,
    wide: Annotated[bool, typer.Option("--wide", help="Add endpoints, votes and process ids.")] = False,
    check: Annotated[bool, typer.Option("--check", help="Exit with 3 unless exactly one leader serves.")] = False,
    strict: Annotated[bool, typer.Option("--strict", help="Exit with 1 unless the verdict is OK.")] = False,
    log: Annotated[
        int | None,
        typer.Option("--log", min=0, max=NUMBER_MAX, metavar="N", help="With NODE: how many entries; 10 by default."),
    ] = None,
    timeout: Annotated[
        float, typer.Option("--timeout", min=0.001, metavar="SECONDS", help="How long to wait for a silent node.")
    ] = 2.0,
) -> None:
    """Show the health of the cluster and of each node.

    The first lines say who leads, how many nodes may still fail, and what to do.

    Exit code 3: no node answers. With --strict and without --check, that is 1 too.
    """
    if log is not None and node is None:
        raise ConfigError("--log: name the node whose log to show: zraft status NODE --log N")
    config = find_config(config_file)
    node = node and resolve_role(config, node)
    count = 0 if node is None else _LOG_DEFAULT if log is None and not json else log or 0
    verdict = None
    if node is None or check or strict or node not in (each.id for each in config.nodes):
        config, answers = _ask_patiently(config, count, timeout)
        verdict = _judged(config, answers) if node is None or check or strict else None
        answers = {name: answers[name] for name in chosen(config, [] if node is None else [node])}
    else:
        answers = ask_statuses(config, [node], count, settings=True, timeout_s=timeout)
    splitbrain.forget()
    answers = drift.with_warnings(config, answers)
    if json:
        print(as_json(config, answers, with_log=node is not None and log is not None, verdict=verdict))
    elif node is None and verdict is not None:
        colour = wants_colour(sys.stdout.fileno(), os.environ)
        print("\n".join([*_verdict_lines(verdict), *table(config, answers, colour=colour, wide=wide)]))
    elif node is not None and (answer := answers[node]) is not None:
        print("\n".join(block(answer)))
    if not any(answers.values()):
        raise ZraftError(str(_silent(config, node))) if strict and not check else _silent(config, node)
    if check and verdict is not None and not verdict.serves:
        why = verdict.level if verdict.level is Level.SPLIT_BRAIN else "no leader serves"
        raise Unavailable(f"{why}: {verdict.text}")
    if strict and verdict is not None and verdict.level is not Level.OK:
        raise ZraftError(f"the verdict is {verdict.level}")


def _ask_patiently(config: Config, log: int, timeout_s: float) -> tuple[Config, dict[str, Status | None]]:
    """Ask all nodes, and the silent ones again, unless the supervisor knows that they do not run."""
    config, answers = ask_all(config, log, settings=True, timeout_s=min(timeout_s, TIMEOUT_S))
    if all(answers.values()) or timeout_s <= TIMEOUT_S:
        return config, answers
    halted = [name for name, process in ask_supervisor(config).items() if process.state != "running"]
    silent = [name for name, answer in answers.items() if answer is None and name not in halted]
    if not silent:
        return config, answers
    try:
        answers |= ask_statuses(config, silent, log, settings=True, timeout_s=timeout_s - TIMEOUT_S)
    except KeyRefused:
        if not any(answers.values()):  # Otherwise the key is right, and the other nodes warn of the refusing one.
            raise
    config = grown(config, answers.values())
    # The first answers are old by now: they may name a leader that had just failed.
    others = [each.id for each in config.nodes if each.id not in (*silent, *halted)]
    fresh = ask_statuses(config, others, log, settings=True) if others else {}
    return config, {each.id: fresh.get(each.id) or answers.get(each.id) for each in config.nodes}


def _verdict_lines(verdict: Verdict) -> list[str]:
    """Return the verdict in lines that fit a terminal of 80 columns."""
    return [part for line in verdict.lines() for part in _wrapped(one_line(line))]


def _wrapped(line: str) -> list[str]:
    return [line] if len(line) <= COLUMNS else wrap(line, COLUMNS, subsequent_indent="    ")


def _silent(config: Config, node: str | None) -> Unavailable:
    """Return the error for a cluster or a node that does not answer; the supervisor may know why."""
    if node is not None:
        process = ask_supervisor(config).get(node)
        if process is not None and process.state != "running":
            do = "resume" if process.state == "paused" else "start"
            return Unavailable(
                f"{node} is {process.state}{f' ({process.reason})' if process.reason else ''}:"
                f" zraft cluster {do} {node}"
            )
    return unanswered(config, node)


def _judged(config: Config, answers: Answers) -> Verdict:
    """Return how the cluster is. The supervisor is asked only if a node does not answer."""
    processes: Mapping[str, ProcessState] = {}
    if not all(answers.values()):
        processes = ask_supervisor(config)
    return judge(answers, processes)


def as_json(config: Config, answers: Answers, *, with_log: bool = False, verdict: Verdict | None = None) -> str:
    """Return the output of ``zraft status --json``.

    A node that does not answer is listed as not healthy, with null for unknown values.
    """
    nodes, hosts, conditions = [], hosts_of(answers.values()), conditions_of(answers.values())
    for name, answer in answers.items():
        known: dict[str, Any] = msgspec.to_builtins(answer) if answer is not None else {}
        shown = {key: known.get(key) for key in _KEYS}
        shown |= {"node": name, "endpoint": present(config.node(name).client), "healthy": known.get("healthy", False)}
        shown["host"] = known.get("host") or hosts.get(name)
        shown["generation"] = None if answer is None or answer.generation == ORIGINAL else answer.generation._asdict()
        shown["stays_out"] = answer and bool(answer.stays_out)
        shown["warnings"] = answer and _warnings(answer, answers)
        condition = conditions.get(name)
        shown["priority"], shown["drained"] = condition and condition.priority, condition and condition.is_drained
        shown["fitness"] = condition and rank_word(rank_of(condition))
        shown["fitness_reason"] = condition and why_not_fit(condition)
        shown["host_loss_ms"] = answer and answer.host_loss and answer.host_loss.pause_ms
        shown["readiness"] = (run_state(answer)[0] or None) if answer and answer.has_script else None
        shown["script_command"], shown["script_pid"] = _job(answer)
        if with_log:
            shown["log"] = known.get("log", [])
        nodes.append(shown)
    lease = _lease(answers)
    whole = {"cluster": config.cluster.name, "nodes": nodes, "office": lease and msgspec.to_builtins(lease)}
    if verdict is not None:
        whole["verdict"] = {**verdict._asdict(), "serves": verdict.serves}
    whole["differences"] = msgspec.to_builtins(differences(answers.values()))
    return ascii_json(msgspec.json.format(msgspec.json.encode(whole), indent=2))


def table(config: Config, answers: Answers, *, colour: bool, wide: bool = True) -> list[str]:
    """Return the table of all nodes, followed by the size of the store, the script lease and the warnings."""
    is_split = bool(split_brain(answers))
    whole = {
        name: _with_removal(answer, [answer] if is_split else answers.values()) for name, answer in answers.items()
    }
    hosts = hosts_of(answers.values())
    rows = [_line(name, present(config.node(name).client), answer, hosts.get(name)) for name, answer in whole.items()]
    warned = {name: _warnings(answer, answers) for name, answer in answers.items() if answer is not None}
    warnings = [f"{names}: {one_line(text)}" for text, names in drift.by_text(warned).items()]
    lease = _lease(answers)
    scripts = _fitness_lines(conditions_of(answers.values())) + [*map(one_line, addresses.describe(answers.values()))]
    for each in filter(None, answers.values()):
        command, pid = _job(each)
        if command and (pid or each.role == "leader"):
            scripts.append(f"leader script: {command}" + (f" (pid {pid} on {each.node})" if pid else ""))
    scripts += [] if lease is None else lease_lines(lease)
    with_script = [each for each in answers.values() if each is not None and each.host_loss is not None]
    likely_holder = max(with_script, key=lambda each: each.role == "leader", default=None)
    if likely_holder and (loss := likely_holder.host_loss) and hostloss.is_worth_a_line(loss, config):
        scripts.append(hostloss.describe(loss))
    left_out = (*(() if wide else _WIDE), *(("HOST",) if not hosts else () if wide else ("APPLIED",)))
    places = [place for place, header in enumerate(_HEADERS) if header not in left_out]
    shown = [Line(tuple(row.cells[place] for place in places), row.style) for row in rows]
    headers = [_HEADERS[place] for place in places]
    store = [f"store: {use}"] if (use := StoreUse.of(answers.values())) else []
    return [
        *grid(headers, shown, colour=colour),
        *store,
        *_secret_lines(answers),
        *(with_hosts(line, hosts) for line in (*scripts, *(f"warning: {warning}" for warning in warnings))),
    ]


def _job(status: Status | None) -> tuple[str | None, int | None]:
    """Return the command of a node's leader script and its process, if the caller may see the settings."""
    if status is None or not status.has_script or not (report := drift.reports({"": status}).get("")):
        return None, None
    return summary.command_text(report.settings["hooks.leader.run"].value), report.script_pid


def _fitness_lines(conditions: Mapping[str, Condition]) -> list[str]:
    """Return the priorities if they differ, and the drained nodes. The verdict and the warnings name unfit nodes."""
    priorities = ", ".join(f"{name} {each.priority}" for name, each in conditions.items())
    drained = " ".join(name for name, each in conditions.items() if each.is_drained)
    lines = [f"priority: {priorities}"] if priorities_differ(conditions) else []
    return lines + ([f"drained: {drained}"] if drained else [])


def _warnings(status: Status, answers: Answers) -> list[str]:
    """Return the warnings of a node.

    In a split brain they omit the advice ``member replace``, which would mix the sides.
    """
    is_split = bool(status.lost_data and split_brain(answers))
    return [each for each in status.warnings if not (is_split and StallReason.LOST_DATA in each)]


def _secret_lines(answers: Answers) -> list[str]:
    """Return which secrets the nodes have; nothing for a cluster in plain text."""
    nodes: dict[str, list[str]] = {}
    for name, answer in answers.items():
        if answer is not None:
            nodes.setdefault(_secrets_text(answer), []).append(name)
    if len(nodes) == 1:
        return [f"secret: {text}" for text in nodes if text != _PLAIN]
    return [f"secret of {' '.join(names)}: {text}" for text, names in nodes.items()]


def _secrets_text(status: Status) -> str:
    first, *others = [*map(one_line, status.secrets)] or [_PLAIN]
    return f"{first}, also accepted: {' '.join(others)}" if others else first


def _with_removal(answer: Status | None, others: Iterable[Status | None]) -> Status | None:
    """Return the status with the role ``removed`` if the node is no longer a member, or with ``stays out``."""
    if answer is not None and answer.stays_out:
        return msgspec.structs.replace(answer, role=STAYS_OUT)
    if answer is None or not is_removed(answer, others):
        return answer
    return msgspec.structs.replace(answer, role="removed")


def _lease(answers: Answers) -> LeaseView | None:
    """Return the script lease as the newest leader reports it, or else the node that has applied most."""
    known = [answer for answer in main_side(answers.values()) if answer.office is not None]
    known.sort(key=lambda answer: (answer.role == "leader", answer.term, answer.last_applied))
    return known[-1].office if known else None


def lease_lines(lease: LeaseView) -> list[str]:
    """Return the holder of the script lease, and what a leader without it waits for."""
    lines = []
    if lease.node is not None:
        state = "held" if lease.held else "last held"
        since = duration(lease.since_ms / 1_000)
        lines.append(f"script lease: {state} by {lease.node}, acquired in term {lease.term}, {since} ago")
    if lease.paused:
        lines.append("script lease: scripts are paused and do not follow the leader; zraft hooks resume ends that")
    elif lease.waits_for:
        lines.append(f"script lease: the leader waits for {lease.waits_for}")
    return [one_line(line) for line in lines]


def block(status: Status) -> list[str]:
    """Return the state of one node and its newest log entries; ``*`` marks those that are committed and applied."""
    facts = {
        "healthy": "yes" if status.healthy else "no",
        "state": STAYS_OUT if status.stays_out else role_word(status.role),
        "term": str(status.term),
        "leader": text_or_dash(status.leader),
        "voted for": text_or_dash(status.voted_for),
        "commit index": f"{status.commit_index} (applied {status.last_applied}, last {status.last_index})",
        "election timeout": f"{status.election_timer_ms}/{status.election_timeout_ms} ms",
        "uptime": f"{duration(status.uptime_s)} (pid {status.pid})",
        "version": (
            f"zraft {status.version or '0.1.0'}, Python {status.python or '?'}, feature level {status.feature_level}"
        ),
    }
    if status.host:
        facts["host"] = status.host
    if status.slowness:
        facts["slow"] = status.slowness
    if status.unconnected:
        facts["not connected to"] = " ".join(status.unconnected)
    if use := StoreUse.of([status]):
        facts["store"] = str(use)
    if status.machines:
        facts["state machines"] = ", ".join(machine_texts([status]))
    if status.secrets:
        facts["secret"] = _secrets_text(status)
    if status.script is not None:
        facts["leader script"] = _run_text(status.script)
    command, pid = _job(status)
    facts |= {"command": command + (f" (pid {pid})" if pid else "")} if command else {}
    if status.floating_ips:
        facts["floating IP"] = ", ".join(
            f"{x.address} ({'here' if x.is_here else 'not here'})" for x in status.floating_ips
        )
    if status.condition is not None and status.condition.priority != 1:
        facts["priority"] = str(status.condition.priority)
    if status.condition is not None and (rank := rank_of(status.condition)) is not Rank.FIT:
        facts["fitness"] = f"{rank_word(rank)}: {why_not_fit(status.condition)}"
    width = max(map(len, facts))
    lines = [f"{status.node} {status.endpoint}", *(f"  {name:<{width}}  {value}" for name, value in facts.items())]
    lines += [f"  warning: {warning}" for warning in status.warnings]
    if status.log:
        lines.append("  log, newest first (* committed and applied)")
    size = max((len(f"{entry.index}@{entry.term}") for entry in status.log), default=0)
    for entry in status.log:
        name = f"{entry.index}@{entry.term}"
        lines.append(f"  {'*' if entry.committed else ' '} {name:<{size}}  {entry.kind:<10}  {entry.text}")
    return [one_line(line) for line in lines]


def _run_text(run: ScriptRun) -> str:
    """Return what became of the newest run of the leader script at a node."""
    state = run.state if run.state == "runs" else f"{run.state}, {run.ending}"
    state += f", not ready: {run.why_not_ready}" if run.why_not_ready not in ("", run.ending) else ""
    output = f": {run.output}" if run.output else ""
    return f"{state} (term {run.term}, {duration(run.ago_ms / 1_000)} ago){output}"


def _line(name: str, endpoint: str, answer: Status | None, host: str | None) -> Line:
    if answer is None:
        return Line((name, endpoint, *("-" for _ in _HEADERS[2:9]), "no", "-", "-", text_or_dash(host)), "down")
    cells = (
        name,
        endpoint,
        role_word(answer.role),
        *map(text_or_dash, (answer.term, answer.leader, answer.voted_for)),
        *map(str, (answer.commit_index, answer.last_applied, answer.last_index)),
        "yes" if answer.healthy else "no",
        duration(answer.uptime_s),
        str(answer.pid),
        text_or_dash(host),
    )
    return Line(cells, "leader" if answer.role == "leader" else "" if answer.healthy else "down")
