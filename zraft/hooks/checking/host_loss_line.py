"""The line that says how long the job pauses after the loss of its host.

It is separate from `host_loss`, so that ``zraft status`` can print it without loading the code that computes the pause.
"""

from zraft.config import Config
from zraft.config.endpoints import host_of, is_private
from zraft.config.job.edit import FLAGS
from zraft.wire.script_lease import HostLoss

LONG_MS = 17_000
"""A managed service needs less. For a longer pause, the line also gives advice."""


def describe(loss: HostLoss) -> str:
    """Return the line for the start."""
    if loss.power_off_ms is not None:
        return f"failover: the job pauses {with_power_off(loss.power_off_ms)}"
    flag = FLAGS["follower_timeout_s"]
    remedy = (
        f"use -- CMD or --managed, or shorten it with {flag.name}"
        if loss.setting == flag.key
        else "zraft help failover"
    )
    advice = f"; {loss.setting} counts most: {remedy}" if loss.pause_ms > LONG_MS else ""
    return f"failover: the job pauses about {loss.pause_ms / 1_000:.1f} s after the loss of its host{advice}"


def summarize(loss: HostLoss) -> str:
    """Return the line for ``zraft status``. It is read often, so it fits 80 columns."""
    if loss.power_off_ms is not None:
        return describe(loss)
    remedy = "less with --managed" if loss.setting == FLAGS["follower_timeout_s"].key else "zraft help failover"
    advice = f"; {remedy}" if loss.pause_ms > LONG_MS else ""
    return f"failover: the job pauses about {loss.pause_ms / 1_000:.1f} s if its host is lost{advice}"


def with_power_off(power_off_ms: int) -> str:
    """Return how long a failover takes with a power-off hook."""
    return f"about {round(power_off_ms / 1_000, 1):g} s, plus the time that the power-off takes"


def is_worth_a_line(config: Config) -> bool:
    """Return whether the cluster may have several hosts. After the loss of the only one, no node takes over."""
    is_shared = config.spans_hosts or config.discovery.dns is not None
    hosts = {host_of(each.peer) for each in config.nodes if not is_private(each.peer)}
    return is_shared or len(hosts) > 1
