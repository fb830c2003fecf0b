"""Tells the user beforehand how long the leader script pauses after the loss of its host."""

from collections import Counter

from zraft.config import Config
from zraft.config.endpoints import host_of, is_private
from zraft.hooks.deciding.handover import parts, waits_ms
from zraft.hooks.programs import HookSettings, hook_settings
from zraft.wire.scriptlease import HostLoss

LONG_MS = 15_000
"""Above this pause, the setting that counts most is named."""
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
    return HostLoss(shares.total(), shares.most_common(1)[0][0])


def describe(loss: HostLoss) -> str:
    """Return the line for the start and for ``zraft status``."""
    advice = f"; {loss.setting} counts most: zraft help failover" if loss.pause_ms > LONG_MS else ""
    return f"failover: the leader script pauses about {loss.pause_ms / 1_000:.1f} s after the loss of its host{advice}"


def is_worth_a_line(config: Config) -> bool:
    """Return whether the cluster may have several hosts. After the loss of the only one, no node takes over."""
    is_shared = config.spans_hosts or config.discovery.dns is not None
    hosts = {host_of(each.peer) for each in config.nodes if not is_private(each.peer)}
    return is_shared or len(hosts) > 1


def start_lines(config: Config) -> list[str]:
    """Return that line for a configuration whose scripts are checked; nothing without a user's leader script."""
    loss = host_loss(hook_settings(config, "", {}), config.election.timeout_upper_ms)
    return [describe(loss)] if loss is not None and is_worth_a_line(config) else []
