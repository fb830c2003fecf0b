"""What the displays say of the power-off hook, and what the commands check. No processes."""

import pytest
from msgspec.structs import replace

from tests.job.history_events import DONE, START, event, runs_of, script
from tests.replica import job_situations as situations
from zraft.admin.job.power_offs import PowerOffResult
from zraft.admin.job.removal import awaited_holder_warning
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.cli.common.event_text import _hook
from zraft.cli.common.history_table import print_history
from zraft.cli.hooks_text import check_lines
from zraft.cli.job.history import table
from zraft.cli.job.status import Report, as_keys, as_lines
from zraft.cluster.job.hook_notes import hook_notes, unread_variables
from zraft.config import load
from zraft.config.effective import Report as Settings
from zraft.config.effective import settings_of
from zraft.hooks.checking.host_loss import host_loss
from zraft.hooks.checking.host_loss_line import describe
from zraft.hooks.deciding.last_cleanup import LastCleanup
from zraft.hooks.programs import hook_settings
from zraft.job import bundled, compare
from zraft.job.checking.start_check import check_hooks
from zraft.job.state.job_state import Cause, job_state
from zraft.monitor.timeline import happenings
from zraft.node.reporting.counters import _outcome
from zraft.replica.log_text import hook_line
from zraft.wire.event_types import HookEvent
from zraft.wire.power_off import HolderState, PowerOffView

FAILURE = "exit code 1"
PAIR = "  leader: {run: /bin/true, mode: oneshot}\n  follower: /bin/true\n"
HOOK = "  power_off: /bin/true\n"
GAP = "about 2 s, plus the time that the power-off takes"
SUCCESS = {"state": "ended", "reason": "exit", "exit_code": 0}
FAILED = {"state": "ended", "reason": "exit", "exit_code": 1}
KILLED = {"state": "killed", "reason": "finish", "signal": 15}
TIMEOUT = {"state": "killed", "reason": "timeout", "signal": 15}


@pytest.fixture(scope="module")
def waiting():
    """Return the statuses of a cluster in which n2 leads, and waits for n1."""
    return situations.cut() | {"n1": None}


@pytest.fixture
def configured(tmp_path):
    def config_with(hooks):
        file = tmp_path / "cluster.yaml"
        node = '{id: n1, peer: "ipc://p", client: "ipc://c", events: "ipc://e"}'
        file.write_text(f"nodes: [{node}]\nhooks:\n  check_permissions: false\n{hooks}")
        return load(str(file), env={})

    return config_with


def with_holder(statuses, holder, leader="n2"):
    status = statuses[leader]
    return statuses | {leader: replace(status, script_lease=replace(status.script_lease, power_off=holder))}


def said(statuses):
    return " ".join(line.strip() for line in judge(statuses).lines())


def power_off(second, **data):
    return script(second, node="b", term=2, event="power_off", seq=7, target="a", **data)


def failover(end, **start):
    won = event("b", 20, "candidacy", 2, outcome="won", cause="timeout")
    tried = [power_off(21, state="started"), power_off(22, **end)]
    return [*START, DONE, won, *tried, script(25, "started", "b", 2, seq=8, **start)]


def report(**data):
    return HookEvent(hook="off", seq=7, event="power_off", term=2, target="a", **data)


@pytest.mark.parametrize(
    ("holder", "cause", "texts"),
    [
        (
            PowerOffView("n1", HolderState.POWER_OFF_FAILED, FAILURE, starts_in_ms=50_500),
            Cause.POWER_OFF_FAILED,
            ["n2 waits for the power-off of n1, but the power-off hook failed: exit code 1.", "without it in 51 s."],
        ),
        (
            PowerOffView("n1", HolderState.POWER_OFF_FAILED, FAILURE),
            Cause.POWER_OFF_FAILED,
            ["does not start without it", "if n1 returns", "Run: zraft job start --assume-stopped n1"],
        ),
        (
            PowerOffView("n1", HolderState.SILENT, FAILURE, due_in_ms=9_000),
            Cause.TAKEOVER_BLOCKED,
            ["follower hook failed on n1: exit code 1", "n2 powers off n1 in 9 s", "start n1 again"],
        ),
        (
            PowerOffView("n2", HolderState.STOP_FAILED, FAILURE),
            Cause.TAKEOVER_BLOCKED,
            ["follower hook failed on n2: exit code 1", "it is retried", "Run: zraft job start --assume-stopped n2"],
        ),
    ],
)
def test_failed_hook_makes_the_waiting_job_failing(waiting, holder, cause, texts):
    statuses = with_holder(waiting, holder)
    assert judge(statuses).level is Level.FAILING
    assert [text for text in texts if text not in said(statuses)] == []
    keys = as_keys(Report(job_state(statuses)))
    assert (keys["phase"], keys["cause"], keys["power_off"]["node"]) == ("failing", cause, holder.node)


def test_running_power_off_is_named_and_no_failure(waiting):
    statuses = with_holder(waiting, PowerOffView("n1", HolderState.POWERING_OFF))
    assert judge(statuses).level is Level.DEGRADED
    assert "n2 waits for the power-off hook to turn off n1." in said(statuses)


@pytest.mark.parametrize(
    ("holder", "text"),
    [
        (PowerOffView("n2", HolderState.POWERED_OFF, ago_ms=5_000), "The power-off hook turned off n2 5 s ago."),
        (PowerOffView("n2", HolderState.UNCONFIRMED, FAILURE), "without a power-off of n2, since that hook failed"),
    ],
)
def test_status_says_how_the_power_off_ended(holder, text):
    statuses = with_holder(situations.running(), holder, leader="n1") | {"n2": None}
    assert judge(statuses).level is Level.DEGRADED
    assert text in said(statuses)
    assert text in " ".join(as_lines(Report(job_state(statuses))))


@pytest.mark.parametrize(
    ("end", "start", "result", "line"),
    [
        (SUCCESS, {}, PowerOffResult.POWERED_OFF, "powered off a"),
        (FAILED, {}, PowerOffResult.FAILED, "power-off of a FAILED: exit code 1"),
        (TIMEOUT, {}, PowerOffResult.FAILED, "power-off of a FAILED: timeout"),
        (KILLED, {}, PowerOffResult.CANCELLED, "power-off of a cancelled"),
        (
            KILLED | {"target_answered": True},
            {},
            PowerOffResult.HOST_ANSWERED,
            "power-off of a cancelled, since it answered",
        ),
        (FAILED, {"not_powered_off": "a"}, PowerOffResult.STARTED_WITHOUT, "starting the job WITHOUT a power-off of a"),
    ],
)
def test_history_and_monitor_tell_the_result(end, start, result, line):
    events = failover(end, **start)
    lost, current = runs_of(events)
    assert (lost.power_off.target, lost.power_off.result, current.power_off) == ("a", result, None)
    assert {"powering off a", line} <= {each.text for each in happenings(events)}


def test_piped_history_has_the_whole_result(capsys):
    lost, _ = runs_of(failover(FAILED, not_powered_off="a"))
    print_history(*table([lost]))
    assert capsys.readouterr().out.endswith("without a power-off of a, since that hook failed (exit code 1)\n")


def test_killed_run_reads_as_cancelled():
    level, line = hook_line(report(**KILLED))
    assert (level, line) == ("INFO", "hook power_off #7 killed: target a, reason cancelled, signal 15")
    assert _hook(report(**KILLED)) == "power_off #7 for a killed: cancelled; signal 15"


def test_metrics_count_a_timeout_as_failed():
    outcomes = [_outcome(report(**end)) for end in (SUCCESS, FAILED, TIMEOUT, KILLED)]
    assert outcomes == ["done", "failed", "failed", "killed"]


def test_only_the_removal_of_an_awaited_holder_needs_confirmation(waiting):
    awaited = with_holder(waiting, PowerOffView("n1", HolderState.SILENT))
    assert "may still run on n1" in awaited_holder_warning(awaited, ["n1"])
    assert not awaited_holder_warning(awaited, ["n3"])
    assert not awaited_holder_warning(with_holder(waiting, PowerOffView("n1", HolderState.POWERED_OFF)), ["n1"])
    assert not awaited_holder_warning(waiting, ["n1"])


@pytest.mark.parametrize(
    ("policy", "text"), [("wait", "If the power-off hook fails, the next leader waits 81.9 s"), ("block", "not start")]
)
def test_predictions_end_with_the_power_off(configured, policy, text):
    config = configured(f"{PAIR}{HOOK}  on_power_off_failure: {policy}\n")
    settings = hook_settings(config, "n1", {})
    screen = " ".join(check_lines(config, settings))
    assert GAP in screen and text in screen
    assert GAP in describe(host_loss(settings, config.election.timeout_upper_ms))
    assert GAP in hook_notes(config)[-1]


def test_check_refuses_a_missing_program_and_the_sample_follower_hook(configured):
    assert check_hooks(configured(PAIR + HOOK))[0] == []
    assert "no such file" in check_hooks(configured(f"{PAIR}  power_off: /no/such/file\n"))[0][0]
    with_sample = PAIR.replace("follower: /bin/true", f"follower: {bundled.DIRECTORY / 'follower.sh'}")
    assert "which the sample does not" in check_hooks(configured(with_sample + HOOK))[0][0]


@pytest.mark.parametrize(
    ("on_failure", "more", "blocks"), [("block", "", True), ("retry", "", False), ("retry", HOOK, True)]
)
def test_check_says_whether_the_follower_hook_blocks(configured, on_failure, more, blocks):
    config = configured(f"  leader: /bin/true\n  follower: {{run: /bin/true, on_failure: {on_failure}}}\n{more}")
    assert ("blocks a failover" in " ".join(check_lines(config, hook_settings(config, "n1", {})))) is blocks


def test_only_the_power_off_hook_gets_the_target(configured):
    line = '{run: [/bin/sh, -c, "echo $ZRAFT_TARGET $ZRAFT_TARGET_HOST"]}'
    config = configured(f"  leader: {{run: /bin/true, mode: oneshot}}\n  follower: {line}\n  power_off: {line}\n")
    assert not unread_variables(config, {"power_off": "--power-off-script"}, {})
    assert "$ZRAFT_TARGET" in unread_variables(config, {"follower": "--follower-script"}, {})[0]


def test_nodes_that_differ_in_the_hook_are_named(configured):
    configs = {"n1": configured(PAIR + HOOK), "n2": configured(PAIR)}
    reports = {name: Settings(file=each.path, settings=settings_of(each)) for name, each in configs.items()}
    assert "power_off.command (n1 vs n2)" in compare.warning(reports)


def test_timeout_of_the_follower_hook_is_no_overlap_before_a_retry_succeeds(configured):
    cleanup = LastCleanup(hook_settings(configured(PAIR + HOOK), "n1", {}))
    cleanup.observe(HookEvent(hook="", seq=1, event="leader", term=1, state="started"))
    cleanup.observe(HookEvent(hook="", seq=2, event="follower", term=2, **TIMEOUT))
    assert "timed out" in cleanup.warning and "two nodes" not in cleanup.warning
    cleanup.observe(HookEvent(hook="", seq=3, event="follower", term=2, **SUCCESS))
    assert "If the service was still stopping then" in cleanup.warning


def test_status_announces_no_power_off_of_a_silent_holder_if_none_is_due(waiting):
    text = said(with_holder(waiting, PowerOffView("n1", HolderState.SILENT, FAILURE)))
    assert "follower hook failed on n1" in text and "powers off" not in text
