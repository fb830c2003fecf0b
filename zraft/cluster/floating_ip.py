"""``--floating-ip`` of ``zraft init`` and ``zraft join``: checks this host, and writes the hooks that hold the IPs."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec.structs import replace

from zraft.config import Config
from zraft.config.edit import UnusualLayout, with_value
from zraft.config.job.definition import Job
from zraft.config.job.edit import NONE, JobEdit
from zraft.config.job.hook_list import SHORT_LIMITS, with_scripts
from zraft.config.schema import Election, Heartbeat
from zraft.errors import ConfigError, ZraftError
from zraft.floating_ip.address import FloatingIp, own_macs, parse_all, read_interfaces
from zraft.floating_ip.address_error import AddressError
from zraft.system.neighbours import in_use
from zraft.system.procfs import status_fields

CAPABILITIES = {"CAP_NET_ADMIN": 12, "CAP_NET_RAW": 13}
"""What the hook needs to add an address and to announce it, with the bits of capabilities(7)."""


def checked(texts: Sequence[str]) -> tuple[FloatingIp, ...]:
    """Return the values of the flag; raise `ConfigError` if the hook could never hold these addresses here."""
    if [*texts] == [NONE]:
        return ()
    try:
        addresses = parse_all(texts)
        _check_rights()
        interfaces = read_interfaces()
        for each in addresses:
            each.choose(interfaces)
    except ZraftError as error:
        raise ConfigError(f"--floating-ip: {error}") from error
    return addresses


def obstacle(addresses: Sequence[FloatingIp], of_cluster: Iterable[str] | None) -> AddressError | None:
    """Return the error for an address that a host has already, as after a typo, or under keepalived; else None.

    `of_cluster` are the cluster's own floating IPs, which another host may rightly hold. If it is None, they are
    unknown, and only this host is checked.
    """
    interfaces = read_interfaces()
    if why := next(filter(None, (each.why_own(interfaces) for each in addresses)), ""):
        return AddressError(f"--floating-ip: {why}", "choose an address that no host has, or first remove it there")
    cluster_ips = {text.partition("/")[0] for text in of_cluster or ()}
    to_probe = [each for each in addresses if of_cluster is not None and str(each.address.ip) not in cluster_ips]
    try:
        taken = in_use({each.address.ip: each.choose(interfaces) for each in to_probe}, own_macs(interfaces))
    except OSError as error:
        problem = f"--floating-ip: cannot ask whether the address is free: {error.strerror}"
        return AddressError(problem, "check its link")
    if not taken:
        return None
    problem = f"--floating-ip: another host answers for {taken[0]}"
    return AddressError(problem, "choose a free address, or remove it there")


def missing_capabilities(pid: int) -> list[str]:
    """Return the `CAPABILITIES` that the hooks of this process would lack; none if it cannot be seen."""
    status = status_fields(pid)
    if not status:
        return []
    _, effective_uid, *_ = status["Uid"].split()
    # The programs of a user other than root inherit only the ambient capabilities.
    capability_bits = int(status.get("CapEff" if effective_uid == "0" else "CapAmb", "0"), 16)
    return [name for name, bit in CAPABILITIES.items() if not capability_bits >> bit & 1]


def _check_rights() -> None:
    """Raise `ConfigError` unless the hooks would have the `CAPABILITIES`."""
    if not status_fields(os.getpid()):
        raise ConfigError("needs Linux with /proc; write your own hooks: zraft help run-a-job")
    if missing := missing_capabilities(os.getpid()):
        fix = "run this command as root, with sudo" if os.geteuid() else "in a container, add that with --cap-add"
        raise ConfigError(f"needs {' and '.join(missing)} to add and announce the address; {fix}")


def with_hooks(text: str, settings: Config, addresses: Sequence[FloatingIp], edit: JobEdit) -> str:
    """Return the text of a configuration with `edit` applied, and with the hooks that hold these addresses.

    `settings` are those of `text`. Raises `ConfigError` if a variable would replace these hooks.
    """
    for event in ("leader", "follower"):
        if variable := settings.origins.get(f"hooks.{event}"):
            raise ConfigError(f"--floating-ip: {variable} would take the place of the {event} hook; unset it")
    before = Job.of(settings.hooks)
    after = replace(edit, floating_ips=tuple(map(str, addresses))).apply(before)
    is_new = before.floating_ips is None  # A repeated join keeps the user's own limits.
    # A new job that only holds addresses gets short timeouts, for a fast failover. It does not get those that the user
    # has chosen with a flag, or that would not fit election and heartbeat timings of the user.
    limits = dict(SHORT_LIMITS) if is_new and after.has_only_ips else {}
    if edit.grace_s is not None:
        limits.pop("grace_ms", None)
    if (settings.election.timeout_upper_ms, settings.heartbeat) != (Election().timeout_upper_ms, Heartbeat()):
        limits.pop("yield_after_ms", None)
    try:
        text = with_scripts(text, before, after, Path(settings.path))
        for name, value in limits.items():
            text = with_value(text, ("hooks", name), value)
    except UnusualLayout as error:
        raise ConfigError(f"{settings.path}: cannot be changed in this format; see zraft help floating-ip") from error
    return text
