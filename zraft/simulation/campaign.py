"""Runs many simulations on several processors within a time limit, adds up their reports, and makes failures smaller.

This is the only module of the simulator that uses real time. It decides only how many simulations run.
"""

import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from multiprocessing import get_context  # noqa: TID251 - no real node runs here

import msgspec

from zraft.errors import ZraftError
from zraft.simulation.own.steps import CommandCounts
from zraft.simulation.plan import Plan, Recipe
from zraft.simulation.run import Report, run

SEEDS_PER_PROCESS_MAX = 100
"""A worker process is replaced after this many simulations, to release its memory."""
SHRINK_RUNS_MAX = 200
"""Maximum number of simulations to make one failure smaller."""
Finished = tuple[Recipe, Report]
"""A simulation that has ended: what was run, and its report."""


class Summary:
    """The sums of all reports, field by field as in `Report`, and the failures."""

    def __init__(self) -> None:
        self.seeds = 0
        self.events = 0
        self.operations = 0
        self.judged = 0
        self.undecided = 0
        self.virtual_ms = 0.0
        self.hits: Counter[str] = Counter()
        self.checked: Counter[str] = Counter()
        self.machine = CommandCounts()
        self.failures: list[Finished] = []

    def add(self, recipe: Recipe, report: Report) -> None:
        """Add one report."""
        self.seeds += 1
        self.events += report.events
        self.operations += report.operations
        self.judged += report.judged
        self.undecided += report.undecided
        self.virtual_ms += report.virtual_ms
        self.hits.update(report.hits)
        self.checked.update(report.checked)
        if report.machine is not None:
            self.machine.add(report.machine)
        if report.broken:
            self.failures.append((recipe, report))


def campaign(recipes: Iterable[Recipe], *, jobs: int, budget_s: float = float("inf")) -> Iterator[Finished]:
    """Run simulations, `jobs` at a time, and yield each with its report when it ends.

    They start in order, and may end in another. With one job, all run in this process. None starts after `budget_s`.

    Raises
    ------
    ZraftError
        A worker process has died.
    """
    until = time.monotonic() + budget_s
    if jobs == 1:
        yield from _run_here(recipes, lambda: time.monotonic() < until)
        return
    remaining = iter(recipes)
    running: dict[Future[Report], Recipe] = {}
    with ProcessPoolExecutor(
        jobs, get_context("spawn"), initializer=_exit_on_interrupt, max_tasks_per_child=SEEDS_PER_PROCESS_MAX
    ) as pool:
        while True:
            while len(running) < jobs and time.monotonic() < until and (recipe := next(remaining, None)) is not None:
                running[pool.submit(_run, recipe)] = recipe
            if not running:
                return
            done, _ = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                recipe = running.pop(future)
                yield recipe, _result(future, recipe)


def _run_here(recipes: Iterable[Recipe], has_time: Callable[[], bool]) -> Iterator[Finished]:
    for recipe in recipes:
        if not has_time():
            return
        yield recipe, run(recipe.plan())


def _run(recipe: Recipe) -> Report:
    return run(recipe.plan())


def _result(future: Future[Report], recipe: Recipe) -> Report:
    try:
        return future.result()
    except BrokenProcessPool as error:
        raise ZraftError(
            f"a worker process died during seed {recipe.seed} or one that ran at the same time; "
            "if memory ran out, use fewer --jobs; "
            f"to run this seed alone: {recipe.line}"
        ) from error


def _exit_on_interrupt() -> None:
    """Let Ctrl-C end a worker process without a traceback. The main process prints the messages."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)


class Shrinker:
    """Shrinks a failing run while it fails the same way: removes kinds of faults, then time, then clients and nodes.

    It is the same failure if the same invariant is violated, or the same type of exception is raised. The seed never
    changes. As each kind of fault has its own random generator, the remaining faults happen almost as before.

    `attempt` runs a plan; normally it is `run.run`. `has_time` is asked before each simulation, and False
    ends the search.

    Attributes
    ----------
    recipe, report
        The smallest failure found so far, and its report.
    """

    def __init__(
        self, recipe: Recipe, report: Report, attempt: Callable[[Plan], Report], has_time: Callable[[], bool]
    ) -> None:
        assert report.broken, f"seed {recipe.seed} has not failed"
        plan = recipe.plan()
        self.recipe = msgspec.structs.replace(
            recipe, nodes=plan.nodes, faults=tuple(plan.faults), clients=plan.clients, events=plan.events
        )
        self.report = report
        self._attempt = attempt
        self._has_time = has_time
        self._runs_left = SHRINK_RUNS_MAX

    def run(self) -> Recipe:
        """Return the smallest recipe with the same failure that was found."""
        before = None
        while before != self.recipe and self._may_continue():
            before = self.recipe
            self._drop_faults()
            self._drop_events()
            self._lower("clients", 1)
            self._lower("nodes", 1)
        return self.recipe

    def _drop_faults(self) -> None:
        """Remove kinds of faults: half of them at once, then a quarter, down to one (delta debugging, Zeller 1999)."""
        group_size = len(self.recipe.faults or ())
        while group_size >= 1:
            kinds = self.recipe.faults or ()
            for dropped in _groups(kinds, group_size):
                kept = tuple(kind for kind in self.recipe.faults or () if kind not in dropped)
                if kept != self.recipe.faults:
                    self._try(faults=kept)
            group_size //= 2

    def _drop_events(self) -> None:
        """End the faults earlier: first right at the failure, then after half of the events, and so on."""
        if 0 < self.report.events < (self.recipe.events or 0):
            self._try(events=self.report.events)
        step = (self.recipe.events or 0) // 2
        while step >= 1:
            events = (self.recipe.events or 0) - step
            if events < 1 or not self._try(events=events):
                step //= 2

    def _lower(self, name: str, least: int) -> None:
        """Set a number to the smallest value with which the failure stays."""
        for value in range(least, getattr(self.recipe, name)):
            if self._try(**{name: value}):
                return

    def _try(self, **changes: object) -> bool:
        """Run the simulation with these changes. Keep them if the failure is the same, and return whether it is."""
        if not self._may_continue():
            return False
        self._runs_left -= 1
        smaller = msgspec.structs.replace(self.recipe, **changes)
        report = self._attempt(smaller.plan())
        if report.broken != self.report.broken:
            return False
        self.recipe = smaller
        self.report = report
        return True

    def _may_continue(self) -> bool:
        return self._runs_left > 0 and self._has_time()


def _groups(kinds: tuple[str, ...], size: int) -> Iterator[tuple[str, ...]]:
    return (kinds[at : at + size] for at in range(0, len(kinds), size))
