"""``zraft simulate``: runs simulated clusters with injected faults, one process per processor.

A `Recipe` has the seed and the options of one run, and its `line` is the command that replays it. A *campaign* runs
many recipes in parallel, and yields each with its report, as a `Finished`. To *shrink* a failure is to search for a
smaller recipe that fails too. The *hits* count the kinds of faults and rare situations that the runs have reached. An
operation is *judged* if it was checked both against the log and for linearizability.
"""

import json
import os
import re
import sys
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from zraft.cli.common import durations
from zraft.cli.common.options import AsJson
from zraft.cli.common.recording import Recorder
from zraft.errors import ConfigError
from zraft.machines.machine import StateMachine
from zraft.monitor.feed import Arrival
from zraft.named_files import report_stream
from zraft.simulation.campaign import Finished, Shrinker, Summary, campaign
from zraft.simulation.machines import USER_MACHINE, create_machines
from zraft.simulation.observer import CLUSTER
from zraft.simulation.own.calls import calls_of
from zraft.simulation.own.steps import CommandCounts, Ending
from zraft.simulation.plan import KINDS, NO_FAULTS, Recipe
from zraft.simulation.run import run
from zraft.simulation.violation import INVARIANTS

app = typer.Typer(add_completion=False)

NODES_MAX = 9
SEEDS = "0..100"
HOUR_MS = 3_600_000
SHRINK_S = 60.0
"""Time limit for shrinking the first failure."""
_SEEDS = re.compile(r"([0-9]{1,18})\.\.([0-9]{1,18})")


@app.command()
def simulate(
    *,
    machine: Annotated[str, typer.Option(metavar="MODULE:CLASS", help="Also test this class, such as jobs:Jobs.")] = "",
    nodes: Annotated[
        int | None,
        typer.Option(
            "--nodes", "-n", min=1, max=NODES_MAX, metavar="N", help="Number of nodes; default: chosen by the seed."
        ),
    ] = None,
    seeds: Annotated[
        str | None, typer.Option(metavar="A..B", help="Seeds from A to B - 1.", show_default=SEEDS)
    ] = None,
    budget_s: Annotated[
        float | None,
        typer.Option(
            metavar="SECONDS", parser=durations.seconds(least=0.001), help="Start no new run after this many seconds."
        ),
    ] = None,
    faults: Annotated[
        str | None, typer.Option(metavar="LIST", help="Only these kinds of faults, as a,b; or none.")
    ] = None,
    replay: Annotated[int | None, typer.Option(min=0, metavar="SEED", help="Run only this seed.")] = None,
    record: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="With --replay: record the run, for zraft monitor --replay FILE."),
    ] = None,
    clients: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Number of clients; default: chosen by the seed.")
    ] = None,
    events: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Inject faults only during this many events.")
    ] = None,
    jobs: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Number of processes; default: one per processor.")
    ] = None,
    shrink: Annotated[bool, typer.Option(help="Look for a smaller run that fails.")] = True,
    as_json: AsJson = False,
) -> None:
    """Test zraft in simulated clusters with injected faults.

    The clusters run in virtual time, and their guarantees are checked. The same seed gives the same run on every
    host. Ctrl-C stops the simulation and prints the results so far.

    Exit code 1: a run has failed, and the output has the command that replays it; or the state machine has
    accepted no command.
    """
    if replay is not None and seeds is not None:
        raise ConfigError("--replay runs one seed and --seeds many; give one of them")
    if record is not None and replay is None:
        raise ConfigError("--record: records one run; name its seed: --replay SEED --record FILE")
    user_machine = create_machines(machine).get(USER_MACHINE)
    template = Recipe(0, nodes, _kinds(faults), clients, events, machine)  # Each run replaces the seed 0.
    seed_range = range(replay, replay + 1) if replay is not None else _seeds(seeds or SEEDS)
    recipes = (msgspec.structs.replace(template, seed=seed) for seed in seed_range)
    began = time.monotonic()
    processes = min(jobs or os.cpu_count() or 1, len(seed_range))
    if record is not None:
        finished: Iterable[Finished] = map(partial(_recorded, record), recipes)
    else:
        finished = campaign(recipes, jobs=processes, budget_s=float("inf") if budget_s is None else budget_s)
    with redirect_stdout(report_stream(record)):
        summary = Summary()
        is_interrupted = False
        try:
            _run(finished, len(seed_range), summary, as_json=as_json)
        except KeyboardInterrupt:
            is_interrupted = True
        took_s = time.monotonic() - began
        should_shrink = summary.failures and shrink and replay is None and not is_interrupted
        shrunk = _smaller(summary.failures[0]) if should_shrink else None
        why_untested = "" if user_machine is None or is_interrupted else _untested(user_machine, summary)
        if as_json:
            counts = None if user_machine is None else _commands_as_data(summary.machine, why_untested)
            print(json.dumps(_as_data(summary, took_s, shrunk) | {"machine": counts}))
        else:
            _print(summary, took_s, shrunk)
            if user_machine is not None:
                _print_commands(machine, summary.machine, why_untested)
    if summary.failures or why_untested:
        raise typer.Exit(1)
    if is_interrupted:
        raise KeyboardInterrupt


def _recorded(path: Path, recipe: Recipe) -> Finished:
    """Run one simulation and record it."""
    plan = recipe.plan()
    with Recorder(path, CLUSTER, [f"n{number}" for number in range(1, plan.nodes + 1)]) as recorder:
        return recipe, run(plan, lambda at_ms, event: recorder.add([Arrival(float(at_ms), at_ms, event)]))


def _kinds(faults: str | None) -> tuple[str, ...] | None:
    """Return the kinds of faults that ``--faults`` names; None without that option."""
    if faults is None:
        return None
    kinds = () if faults == NO_FAULTS else tuple(kind.strip() for kind in faults.split(","))
    unknown = [kind for kind in kinds if kind not in KINDS]
    if unknown:
        raise ConfigError(
            f"--faults: unknown kind {', '.join(map(repr, unknown))}; choose from {NO_FAULTS}, {', '.join(KINDS)}"
        )
    return kinds


def _seeds(text: str) -> range:
    match = _SEEDS.fullmatch(text)
    if match is None or int(match[1]) >= int(match[2]):
        raise ConfigError(f"--seeds: {text!r} is not a range of seeds; write 0..100 for 0 to 99")
    return range(int(match[1]), int(match[2]))


def _run(finished: Iterable[Finished], count: int, summary: Summary, *, as_json: bool) -> None:
    """Add each finished run to the summary, and print failures at once.

    Stop at the first failure that the user's state machine has caused.
    """
    shows_progress = sys.stderr.isatty() and not as_json
    bar: Any = typer.progressbar(length=count, label="simulating", file=sys.stderr) if shows_progress else nullcontext()
    with bar as progress:
        for recipe, report in finished:
            summary.add(recipe, report)
            if report.broken and not as_json:
                where = f" ({report.where})" if report.where else ""
                print(f"seed {recipe.seed} fails: {report.violation}{where}\n  {recipe.line}", flush=True)
            if progress is not None:
                progress.update(1)
            if report.blames_machine:
                return


def _smaller(failure: Finished) -> Recipe | None:
    """Return a smaller run that also fails, as far as one is found within `SHRINK_S`."""
    recipe, report = failure
    if report.blames_machine:
        return None  # The report already names the command at which the user's machine has failed.
    until = time.monotonic() + SHRINK_S
    return Shrinker(recipe, report, run, lambda: time.monotonic() < until).run()


def _as_data(summary: Summary, took_s: float, small: Recipe | None) -> dict[str, Any]:
    return {
        "seeds": summary.seeds,
        "events": summary.events,
        "operations": summary.operations,
        "judged": summary.judged,
        "undecided": summary.undecided,
        "virtual_ms": round(summary.virtual_ms),
        "took_s": round(took_s, 3),
        "hits": dict(sorted(summary.hits.items())),
        "checked": _in_order(summary.checked),
        "failures": [{**msgspec.to_builtins(report), "replay": recipe.line} for recipe, report in summary.failures],
        "smaller": None if small is None else small.line,
    }


def _print(summary: Summary, took_s: float, small: Recipe | None) -> None:
    if small is not None:
        print(f"smaller: {small.line}")
    print(
        f"{_counted(summary.seeds, 'seed')}, {len(summary.failures):,} failed; {_counted(summary.events, 'event')}, "
        f"{summary.virtual_ms / HOUR_MS:.1f} simulated hours, in {took_s:.1f} s"
    )
    operations = _counted(summary.operations, "client operation")
    print(f"Ran {operations}; {summary.judged:,} were checked both against the log and for linearizability.")
    if summary.undecided:
        print(f"The history of {_counted(summary.undecided, 'key')} was too long for the linearizability checker.")
    print(f"Reached {_counted(len(summary.hits), 'kind')} of faults and rare situations.")
    guarantees = _counted(len(_in_order(summary.checked)), "guarantee")
    print(f"Made {_counted(summary.checked.total(), 'check')} of {guarantees}. For the count of each, add --json.")


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"


def _untested(own: StateMachine, summary: Summary) -> str:
    """Return why runs without a failure say nothing of the user's machine; empty if they do."""
    if summary.failures or summary.machine.total(Ending.ACCEPTED):
        return ""
    return f"no command was accepted, so the state machine was not tested; {calls_of(own).fix}"


def _commands_as_data(counts: CommandCounts, untested: str) -> dict[str, Any]:
    totals = {each.value: counts.total(each) for each in Ending}
    return {**totals, "commands": counts.commands, "exceptions": list(counts.exceptions.values()), "error": untested}


def _print_commands(path: str, counts: CommandCounts, untested: str) -> None:
    accepted, refused, raised = map(counts.total, Ending)
    print(f"{path}: {accepted:,} commands accepted, {refused:,} refused, {raised:,} raised an exception")
    width = max(map(len, counts.commands), default=0)
    for name, endings in counts.commands.items():
        print(f"  {name:{width}}  " + ", ".join(f"{count:,} {ending}" for ending, count in endings.items()))
    for example in counts.exceptions.values():
        print(f"warning: {example}")
    if untested:
        print(f"failed: {untested}")


def _in_order(checked: Counter[str]) -> dict[str, int]:
    """Return the number of checks of each invariant that was checked, in the order of `INVARIANTS`."""
    return {id: checked[id] for id in INVARIANTS if checked[id]}
