"""The health summary of a cluster, and how it is put together.

The summary is called a *verdict*: a level such as OK, one line of text, and advice. Each rule in `verdict` checks one
aspect of the cluster, and yields *findings*. The table `PRECEDENCE` orders them, and says whose advice is shown.

A node *stays out* if it runs, but refuses to take part in the cluster. A *generation* is one life of the cluster; a
restore begins a new one.
"""

from collections.abc import Iterable
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from zraft.job.state.sentences import LAST_OUTPUT, first_sentence, joined
from zraft.wire import split_brain


class Level(StrEnum):
    """The overall health level of a cluster, from the best to the worst."""

    OK = "OK"
    """All voters are up, and the job has a ready run, or is within an ordinary start."""
    DEGRADED = "DEGRADED"
    """The cluster serves, but needs attention.

    A voter is not up, not healthy or unfit, nodes differ, addresses conflict, hooks are paused, a node stays out after
    a recovery, a link is broken, a node cannot write its text log or event file, or the job is not ready or has no
    standby.
    """
    FAILING = "FAILING"
    """The cluster serves, but the user's service does not (see `job_state`), or it lacks a survivor's data."""
    NO_LEADER = "NO LEADER"
    """The cluster has no leader with a quorum, so nothing can be written."""
    SPLIT_BRAIN = split_brain.SPLIT_BRAIN
    """Two generations or foundings of the cluster serve, so two instances of the job run, and the data diverges."""


class Verdict(NamedTuple):
    """The summary of a cluster's health: a level, a description and advice."""

    level: Level
    text: str
    """Who leads, and how many nodes are up."""
    statements: tuple[str, ...] = ()
    """What to do, or what happens by itself; empty if there is nothing to say."""
    cause: str = ""
    """The worst problem in one sentence without its full stop, unless that is a fault of the job or of single nodes."""

    @property
    def advice(self) -> str:
        """The statements as one text."""
        return joined(*self.statements)

    @property
    def serves(self) -> bool:
        """Whether there is one leader, with a majority of voters that are up."""
        return self.level not in (Level.NO_LEADER, Level.SPLIT_BRAIN)

    def lines(self) -> list[str]:
        """Format the verdict for display: a line with level and text, and a line for each statement of the advice."""
        # The last statement stays as it is.
        advice = [*map(_with_full_stop, self.statements[:-1]), *self.statements[-1:]]
        return [f"{self.level}  {self.text}", *(f"    {each}" for each in advice)]

    def as_keys(self) -> dict[str, str]:
        """Return the verdict for JSON."""
        return {"level": self.level, "text": self.text, "advice": self.advice}


def _with_full_stop(statement: str) -> str:
    """Return a statement with a full stop. A command or a line of output gets none, so that it can be copied."""
    is_verbatim = "Run: " in statement or statement.startswith(LAST_OUTPUT)
    return statement if is_verbatim or statement.endswith(".") else f"{statement}."


class Kind(Enum):
    """What a rule has found."""

    NO_LEADER = auto()
    UNSEEN_NODES = auto()
    """A leader serves, although it or its majority does not answer here."""
    SERVES = auto()
    JOB_FAILS = auto()
    PAUSED = auto()
    DOWN = auto()
    STALLED = auto()
    BROKEN_LINKS = auto()
    UNFIT = auto()
    JOB_FAULT = auto()
    """A fault of the job that is not the verdict's headline."""
    JOB_STATE = auto()
    """The state of a job that has no fault."""
    TOLERANCE = auto()
    """How many failures the cluster tolerates, if the headline does not say it."""
    NETWORK_CUT = auto()
    UNHEALTHY = auto()
    DIFFERENCE = auto()
    STRANGERS = auto()
    """Unrelated clusters with one id have leaders, as after a second bootstrap."""
    VOTER_OUT = auto()
    """A voter refuses to take part in the cluster; see `Status.stays_out`."""
    CONFLICT = auto()
    """A node reports a conflict of addresses."""
    WRONG_ADDRESSES = auto()
    OTHER_NODE_OUT = auto()
    UNRECORDED = auto()
    """A node cannot write its text log or its event file."""
    NOTE = auto()
    SLOW = auto()


class Shown(Enum):
    """When the advice of a finding is part of the verdict."""

    FIRST = auto()
    """Always, and before all other advice."""
    ALWAYS = auto()
    AS_ROOT_CAUSE = auto()
    """Only if it is the first root cause in the table. It then precedes all other advice on the cluster."""
    AS_SYMPTOM = auto()
    """Unless there is a root cause, which would make this advice misleading."""
    AS_ONLY_NEWS = auto()
    """Unless there is a root cause, or a problem higher up in the table."""


PRECEDENCE = {
    Kind.JOB_FAULT: Shown.FIRST,
    Kind.JOB_STATE: Shown.FIRST,
    Kind.NO_LEADER: Shown.AS_SYMPTOM,
    Kind.UNSEEN_NODES: Shown.AS_SYMPTOM,
    Kind.SERVES: Shown.ALWAYS,
    Kind.JOB_FAILS: Shown.ALWAYS,
    Kind.PAUSED: Shown.ALWAYS,
    Kind.TOLERANCE: Shown.ALWAYS,
    Kind.DOWN: Shown.AS_SYMPTOM,
    Kind.STALLED: Shown.AS_SYMPTOM,
    Kind.BROKEN_LINKS: Shown.AS_SYMPTOM,
    Kind.UNFIT: Shown.ALWAYS,
    Kind.NETWORK_CUT: Shown.AS_SYMPTOM,
    Kind.UNHEALTHY: Shown.AS_ONLY_NEWS,
    Kind.DIFFERENCE: Shown.ALWAYS,
    Kind.STRANGERS: Shown.AS_ROOT_CAUSE,
    Kind.VOTER_OUT: Shown.AS_ROOT_CAUSE,
    Kind.CONFLICT: Shown.AS_ROOT_CAUSE,
    Kind.WRONG_ADDRESSES: Shown.AS_ROOT_CAUSE,
    Kind.OTHER_NODE_OUT: Shown.AS_ONLY_NEWS,
    Kind.UNRECORDED: Shown.ALWAYS,
    Kind.NOTE: Shown.AS_ONLY_NEWS,
    Kind.SLOW: Shown.ALWAYS,
}
"""The order of the findings in a verdict. Those on the job are always shown, so that none on the cluster hides them."""

_OF_PARTS = (Kind.JOB_FAILS, Kind.JOB_FAULT, Kind.DOWN, Kind.UNFIT, Kind.UNRECORDED, Kind.UNSEEN_NODES)
"""The findings that are about the job or single nodes, and so make no `Verdict.cause`."""


class Finding(NamedTuple):
    """One result of a rule."""

    kind: Kind
    level: Level
    text: str = ""
    """What it adds to the verdict's first line."""
    advice: tuple[str, ...] = ()
    """Whole statements. The verdict omits the empty ones."""


def verdict_of(findings: Iterable[Finding]) -> Verdict:
    """Return the worst level of the findings, all their texts, and the advice that `PRECEDENCE` shows."""
    ordered = sorted(findings, key=lambda finding: list(PRECEDENCE).index(finding.kind))
    root_causes = [finding for finding in ordered if PRECEDENCE[finding.kind] is Shown.AS_ROOT_CAUSE]
    advised = [finding for finding in ordered if PRECEDENCE[finding.kind] is Shown.FIRST] + root_causes[:1]
    level = Level.OK
    for finding in ordered:
        # Findings that come first, and the root cause, are in `advised` already. `level` is that of earlier findings.
        is_shown = {
            Shown.FIRST: False,
            Shown.ALWAYS: True,
            Shown.AS_ROOT_CAUSE: False,
            Shown.AS_SYMPTOM: not root_causes,
            Shown.AS_ONLY_NEWS: not root_causes and level is Level.OK,
        }
        if is_shown[PRECEDENCE[finding.kind]]:
            advised.append(finding)
        level = max(level, finding.level, key=list(Level).index)
    text = " ".join(finding.text for finding in ordered if finding.text)
    statements = tuple(each for finding in advised for each in finding.advice if each)
    problems = [each for each in (*root_causes, *ordered) if each.level is not Level.OK and each.kind not in _OF_PARTS]
    worst = max(problems, key=lambda finding: list(Level).index(finding.level), default=None)
    return Verdict(level, text, statements, "" if worst is None else _clause(worst))


def _clause(finding: Finding) -> str:
    """Return the sentence of a finding that says what is wrong, without its full stop."""
    if finding.kind is Kind.PAUSED:
        return "Hooks are paused, so there is no failover"
    text = finding.advice[0] if finding.kind is Kind.NETWORK_CUT or not finding.text else finding.text
    return first_sentence(text)
