"""The terminal of a cluster shows how it is when that has changed for more than a moment."""

from zraft.admin.observe.verdict import Level, Verdict
from zraft.job.state.job_state import Cause
from zraft.supervisor.verdict_lines import LASTING_MS, VerdictLines

OK = Verdict(Level.OK, "n1 leads.")
BAD = Verdict(Level.FAILING, "the leader script fails.", ("mount: no such device",))


def test_lasting_change_is_shown_once() -> None:
    lines: list[str] = []
    reporter = VerdictLines(lines.append)
    for now_ms, verdict in ((0, OK), (1_000, BAD), (2_000, OK), (3_000, BAD), (3_000 + LASTING_MS - 1, BAD)):
        reporter.look(verdict, now_ms)
    assert lines == [], "an election is no news"
    for now_ms in (3_000 + LASTING_MS, 90_000):
        reporter.look(BAD, now_ms)
    assert lines == ["FAILING  the leader script fails.", "    mount: no such device"]
    for now_ms in (100_000, 100_000 + LASTING_MS):
        reporter.look(OK, now_ms)
    assert lines[2:] == ["OK  n1 leads."]


def test_outage_of_the_job_is_shown_once_although_the_level_stays():
    lines = []
    reporter = VerdictLines(lines.append)
    cut = Verdict(Level.DEGRADED, "Network cut")
    outage = Verdict(Level.DEGRADED, "runs nowhere")
    for step, (verdict, cause) in enumerate([(cut, None), (outage, Cause.SLOW_HANDOVER)] * 2):
        for now_ms in (0, LASTING_MS):
            reporter.look(verdict, 10_000 * step + now_ms, cause)
    assert lines == ["DEGRADED  Network cut", "DEGRADED  runs nowhere"]
