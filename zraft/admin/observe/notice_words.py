"""Writes the messages of ``zraft status --watch``.

A message has the health level, where the job is and why it has moved, and then the health summary. Its input is a
`Sight`: the result of one poll of the cluster. `notices` decides which sights get a message.

A sight's `stage` is WORKS if the job works, HANDOVER during a failover, and GONE if no node answers.
"""

from collections.abc import Callable, Sequence

from zraft.admin.job.history import Ending, JobRun, why_ended
from zraft.admin.observe.findings import Level
from zraft.admin.observe.notices import Sight, Stage
from zraft.admin.observe.verdict import JOB_IS_UP
from zraft.discovery.hostnames import with_hosts
from zraft.job.state.sentences import joined
from zraft.text import one_line


class Messages:
    """Writes the message for each reported `Sight`. `read_runs` is called only if the job's run has changed."""

    def __init__(self, read_runs: Callable[[], Sequence[JobRun]]) -> None:
        self._read_runs = read_runs
        self._before: Sight | None = None
        """The earlier sight whose run the next message compares with the current one, to explain its end."""
        self._cause = ""
        """The sentence of the last message on why the job has moved; empty if it had none."""
        self._last_level = Level.OK

    def next(self, sight: Sight, *, is_last_unsent: bool = False) -> str:
        """Return the message for a sight. With `is_last_unsent`, it replaces the last message, and keeps its cause."""
        unsent_cause = self._cause if is_last_unsent else ""
        self._cause = self._why_moved(sight) or unsent_cause
        if sight.run is not None and (sight.stage is Stage.WORKS or self._before is None):
            self._before = sight
        verdict = sight.verdict
        parts = [verdict.level, _where(sight), self._cause]
        if self._cause and sight.stage is Stage.HANDOVER and sight.node is None:
            parts.append("No new run has started yet.")
        if self._last_level is not Level.OK:  # The verdict may speak only of the earlier fault.
            parts.append(_faulty_nodes(sight))
        self._last_level = verdict.level
        # If `_where` has named the job's node, leave out the statements that would only repeat that.
        news = [each for each in verdict.statements if sight.node is None or not each.startswith(JOB_IS_UP)]
        parts += [verdict.text, joined(*news)]
        return one_line("  ".join(part for part in parts if part))

    def _why_moved(self, sight: Sight) -> str:
        """Return a sentence on why the earlier run has ended; empty if it has not, or that is not worth reporting."""
        before = self._before
        if before is None or before.run is None or before.run == sight.run or sight.stage is Stage.GONE:
            return ""
        term, _ = before.run
        runs = [run for run in self._read_runs() if run.node == before.node and run.term >= term and run.ending]
        has_moved = sight.node != before.node
        if runs and (has_moved or _is_news(runs[-1], sight)):
            return f"The job's run on {before.node} has ended: {why_ended(runs[-1], with_output=False)}."
        return f"The job was on {before.node}." if has_moved else ""


def _is_news(run: JobRun, sight: Sight) -> bool:
    """Return whether to report why a run has ended, although the job has stayed on its node.

    A successful restart or change is not reported, since it may have happened weeks ago.
    """
    if run.ending in (Ending.RESTART, Ending.CHANGED):
        return sight.stage is not Stage.WORKS
    return run.ending is not Ending.RECYCLED


def _faulty_nodes(sight: Sight) -> str:
    faulty = sight.faulty
    groups = {"Not up": faulty.down, "Unfit": faulty.unfit, "Cannot write log or events": faulty.unrecorded}
    text = "  ".join(f"{label}: {' '.join(sorted(nodes))}." for label, nodes in groups.items() if nodes)
    return with_hosts(text, sight.hosts)


def _where(sight: Sight) -> str:
    if sight.node is None:
        return ""
    verb = "runs" if sight.stage is Stage.WORKS else "is"
    return f"The job {verb} on {sight.node}."
