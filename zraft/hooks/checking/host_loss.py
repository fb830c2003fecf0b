"""Predicts how long the job pauses after the loss of its host, for the line that a start prints."""

from collections import Counter

from zraft.config import Config
from zraft.hooks.checking.host_loss_line import describe, is_worth_a_line
from zraft.hooks.deciding.guarantee import parts, waits_ms
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.wire.script_lease import HostLoss

_ELECTION = "election.timeout_upper_ms"


def host_loss(settings: HookSettings, election_ms: int) -> HostLoss | None:
    """Return the longest pause, and the setting that contributes most to it; None if the user has given no job.

    The pause is the longest election timeout, `election_ms`, plus the wait for the script lease to expire.
    """
    leader = settings.programs.get("leader")
    if leader is None or leader.is_bundled:
        return None
    setting_by_part = {
        "yield after": _ELECTION if settings.yield_after_ms == election_ms else "hooks.yield_after_ms",
        "grace": "hooks.grace_ms",
        "kill margin": "hooks.kill_margin_ms",
    }
    # Add up what each setting contributes. The allowance for clock drift is what the wait adds to the handover time.
    ms_by_setting = Counter(
        {_ELECTION: election_ms, "hooks.clock_drift_max": waits_ms(settings) - settings.handover_ms}
    )
    for part in parts(settings):
        ms_by_setting[setting_by_part.get(part.what, f"hooks.{part.what}.timeout_ms")] += part.ms
    largest_setting, _ = ms_by_setting.most_common(1)[0]
    return HostLoss(ms_by_setting.total(), largest_setting, power_off_ms(settings, election_ms))


def power_off_ms(settings: HookSettings, election_ms: int) -> int | None:
    """Return the time from the loss of a host to the start of the power-off hook; None without that hook."""
    return election_ms + max(election_ms, settings.yield_after_ms) if settings.has_power_off else None


def start_lines(config: Config) -> list[str]:
    """Return the line on the pause, if it is worth printing. The hooks of `config` must have passed their checks."""
    loss = host_loss(hook_settings(config, "", {}), config.election.timeout_upper_ms)
    return [describe(loss)] if loss is not None and is_worth_a_line(config) else []
