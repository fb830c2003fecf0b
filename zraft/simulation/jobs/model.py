"""The model of a user's job, which knows whether its service is really up.

A `Setup` is the job's configuration, and a `Version` says how a deployed program behaves. A `Run` is one execution, and
the `Service` has the runs on all hosts. The model uses nothing of `wire.readiness`, so that it does not share the
mistakes of the code that it checks.

A *oneshot* is a leader hook that starts the service and exits. A *helper* is a process that outlives the job, and
serves no client. A *worker* is a service that exits with 0 on purpose, to be started again: it *recycles* itself. An
infinite time means never.
"""

from dataclasses import dataclass
from math import inf
from random import Random
from typing import NamedTuple

from zraft.raft.types import NodeId
from zraft.simulation.timeline import chance, log_uniform

SERVES_AFTER_MS = 900.0
"""A program that crashes sooner has served no client."""
ONESHOT_TIMEOUT_MS = 12_000
ON_PURPOSE_AFTER_MS = 1_000.0
"""With ``on_success: restart``, an exit with 0 after this time is no crash."""
SLOW_WORKER_SERVES_MS = 20_000.0
"""How long a healthy worker with a slow start serves before it exits on purpose."""
TOLERANCE = 0.9
"""The share of the limits of a crash loop within which the loop is certain. Nodes measure runs a little differently."""


class Setup(NamedTuple):
    """The configuration of the job."""

    mode: str | None = "service"
    on_failure: str = "step_down"
    check: str = ""
    """The kind of health check; empty for none.

    ``plain`` and ``required`` ask only the leader's service, and ``only_one`` asks the service on each host.
    """
    start_period_ms: int = 0
    has_address: bool = False
    """Whether the job has a floating IP."""
    without_script: tuple[NodeId, ...] = ()
    """The hosts whose configuration lacks the job."""
    without_address: tuple[NodeId, ...] = ()
    """The hosts whose configuration lacks the floating IP."""
    on_success: str = "fail"
    has_follower_script: bool = True


class Version(NamedTuple):
    """What a run of the job does. Times count from its start."""

    start_ms: float = 0.0
    """When the service answers. A oneshot exits then."""
    crash_ms: float = inf
    """When the program exits with `exit_code`; infinite for never."""
    exit_code: int = 1
    hang_ms: float = inf
    """When the service stops answering, without an exit."""
    forks: bool = False
    """Whether a oneshot leaves its daemon as a child, which crashes some time after the timeout."""
    gets_address: bool = True
    """Whether the floating IP comes up, if the job has one."""
    leaves_helper: bool = False
    """Whether a process that serves no client outlives an exit with 0."""
    is_missing: bool = False
    """Whether the host lacks the program, which the preflight check sees."""

    def recycles(self, setup: Setup) -> bool:
        """Return whether the run exits on purpose, to be started again."""
        return setup.on_success == "restart" and self.exit_code == 0 and ON_PURPOSE_AFTER_MS <= self.crash_ms < inf


MISSING = Version(inf, crash_ms=1.0, exit_code=127, is_missing=True)
"""The version on a host that lacks the program."""


def draw_setup(random: Random, ids: tuple[NodeId, ...]) -> Setup:
    """Draw a configuration. The first node always has the whole job."""
    check = random.choice(("", "", "plain", "plain", "required", "only_one"))
    has_address = chance(random, 0.4)
    return Setup(
        mode=random.choice(("service", "service", "oneshot", "oneshot", "any", "service" if has_address else None)),
        on_failure=random.choice(("step_down", "step_down", "retry", "ignore")),
        check=check,
        start_period_ms=random.choice((0, 0, 15_000)) if check else 0,
        has_address=has_address,
        without_script=tuple(id for id in ids[1:] if chance(random, 0.15)),
        without_address=tuple(id for id in ids[1:] if chance(random, 0.2)),
    )


def draw_good(random: Random, setup: Setup) -> Version:
    """Draw a healthy version.

    It may start slowly only if zraft can see that, through a health check or because the job is a oneshot. A required
    check also needs a start period for that.
    """
    if setup.check == "required":
        may_be_slow = bool(setup.start_period_ms)
    else:
        may_be_slow = bool(setup.check) or setup.mode == "oneshot"
    start_ms = random.uniform(1_000, 10_000) if may_be_slow and chance(random, 0.5) else 0.0
    return Version(start_ms)


def draw_bad(random: Random, setup: Setup) -> Version:
    """Draw a faulty version, with a fault that zraft can detect in this setup."""
    good = draw_good(random, setup)
    after_ms = random.choice((log_uniform(random, 5, 900), random.uniform(1e3, 9e3)))
    # 75 asks for a retry; 126 and 127 mean that the program cannot be run. For a service, even 0 is a failure.
    code = random.choice((1, 1, 1, 75, 126, 127, 0 if setup.mode == "service" else 2))
    start_ms = inf if setup.mode == "oneshot" else good.start_ms
    crashes = Version(start_ms, crash_ms=after_ms, exit_code=code)
    never_answers = Version(start_ms=inf)
    candidates = [crashes] * 4  # Four times as likely as each other fault.
    if setup.check:
        candidates += [never_answers, good._replace(hang_ms=good.start_ms + after_ms)]
    if setup.mode == "oneshot":
        candidates += [never_answers, good._replace(forks=True)]
    if setup.has_address:
        candidates.append(good._replace(gets_address=False))
    return random.choice(candidates)


def with_exits(random: Random, setup: Setup, version: Version, *, is_good: bool) -> Version:
    """Let some versions of a service exit with 0: on purpose, or by mistake, and with or without a helper left."""
    if setup.mode != "service" or version.crash_ms < inf or not chance(random, 0.5):
        return version
    exits = version._replace(exit_code=0, leaves_helper=chance(random, 0.5))
    if is_good and not setup.check:  # Only a check tells a worker with a helper from the launcher of a daemon.
        exits = exits._replace(leaves_helper=False)
    if setup.on_success == "restart" and version.start_ms in (0, inf) and version.hang_ms == inf:
        return exits._replace(crash_ms=random.uniform(1_100, 4_000))  # A sick worker recycles itself too.
    if setup.on_success == "restart" and is_good and setup.start_period_ms:
        return exits._replace(crash_ms=version.start_ms + SLOW_WORKER_SERVES_MS)
    if setup.on_success != "restart" and not is_good:
        return exits._replace(crash_ms=random.uniform(100, 20_000))
    return version


@dataclass
class Run:
    """One run of the job, in true time."""

    version: Version
    started_at: float
    is_reachable: bool
    """False if clients need an address that the host lacks."""
    ended_at: float = inf
    has_crashed: bool = False
    has_succeeded: bool = False
    doubted_at: float = inf
    """When a check first failed under this run."""
    continues: bool = False
    """Whether the previous run exited on purpose, so that clients see no outage."""

    def answers(self, now: float) -> bool:
        """Return whether the service answers on its own host."""
        return now < self.ended_at and self.version.start_ms <= now - self.started_at < self.version.hang_ms

    def lasted_ms(self, until: float) -> float:
        """Return how long the run has lasted by a time."""
        return min(until, self.ended_at) - self.started_at


class Service:
    """The job on all hosts."""

    def __init__(self, setup: Setup, versions: dict[NodeId, Version]) -> None:
        self.setup = setup
        self.versions = versions
        self.runs: list[Run] = []
        self.limits: dict[NodeId, tuple[int, int]] = {}
        """``grace_ms`` and ``yield_after_ms`` of the hosts whose files differ from the plan."""

    def has_served(self, since: float, until: float) -> bool:
        """Return whether clients were served at some time in this span."""
        for run in self.runs[-3:]:
            is_proven = run.has_succeeded or run.continues
            up_at = run.started_at + max(run.version.start_ms, 0 if is_proven else SERVES_AFTER_MS)
            if run.is_reachable and up_at <= until and run.answers(max(since, up_at + 0.001)):
                return True
        return False

    def is_in_crash_loop(self, now: float) -> bool:
        """Return whether three runs in a row have crashed, and the run after them has not outlasted them."""
        # The three runs that may have crashed, and the newest run after them if it has not crashed.
        runs = self.runs[-3:] if self.runs and self.runs[-1].has_crashed else self.runs[-4:]
        if [run.has_crashed for run in runs[:3]] != [True] * 3 or runs[-1].has_succeeded:
            return False
        # Any later run ends the loop if it lasts a second, and twice as long as each run before it. An earlier run
        # counts only until its first failed check, because the node may consider it failed from then on.
        return all(
            run.lasted_ms(now) < TOLERANCE * max(1_000, *(2 * each.lasted_ms(each.doubted_at) for each in runs[:at]))
            for at, run in enumerate(runs[1:], 1)
        )
