"""Tells the user beforehand how long the leader script pauses after the loss of its host."""

from collections import Counter

from zraft.config import Config
from zraft.hooks.checking.host_loss_line import describe, is_worth_a_line
from zraft.hooks.deciding.guarantee import parts, waits_ms
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.wire.scriptlease import HostLoss

_ELECTION = "election.timeout_upper_ms"


def host_loss(settings: HookSettings, election_ms: int) -> HostLoss | None:
    """Return the pause: the longest election timeout, then the script lease. None without a user's leader script."""
    leader = settings.programs.get("leader")
    if leader is None or leader.is_bundled:
        return None
    keys = {
        "yield after": _ELECTION if settings.yield_after_ms == election_ms else "hooks.yield_after_ms",
        "grace": "hooks.grace_ms",
        "kill margin": "hooks.kill_margin_ms",
    }
    shares = Counter({_ELECTION: election_ms, "hooks.clock_drift_max": waits_ms(settings) - settings.handover_ms})
    for part in parts(settings):
        shares[keys.get(part.what, f"hooks.{part.what}.timeout_ms")] += part.ms
    return HostLoss(shares.total(), shares.most_common(1)[0][0], power_off_ms(settings, election_ms))


def power_off_ms(settings: HookSettings, election_ms: int) -> int | None:
    """Return the time from the loss of a host to the start of the power-off hook; None without that hook."""
    return election_ms + max(election_ms, settings.yield_after_ms) if settings.has_power_off else None


def start_lines(config: Config) -> list[str]:
    """Return that line for a configuration whose scripts are checked; nothing without a user's leader script."""
    loss = host_loss(hook_settings(config, "", {}), config.election.timeout_upper_ms)
    return [describe(loss)] if loss is not None and is_worth_a_line(config) else []
