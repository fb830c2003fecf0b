"""``--floating-ip`` of ``zraft init`` and ``zraft join``: checks this host, and writes hooks for the bundled script."""

import os

from zraft.cluster.scriptflags import Scripts
from zraft.config import Config
from zraft.config.edit import UnusualLayout, with_value
from zraft.config.schema import Election, Heartbeat
from zraft.errors import ConfigError, ZraftError
from zraft.floatingip.address import FloatingIp, read_interfaces
from zraft.system.neighbours import is_in_use
from zraft.system.procfs import status_fields

SCRIPT = ("/usr/bin/env", "zraft-floating-ip")
CAPABILITIES = {"CAP_NET_ADMIN": 12, "CAP_NET_RAW": 13}
"""What the script needs to add the address and to announce it, with the bits of capabilities(7)."""
GRACE_MS, YIELD_AFTER_MS, CLEANUP_MS = 200, 700, 5_000
"""The script lease is then 1.7 s. With the election before it, that outlasts the address of a killed leader."""
_WITH_SERVICE = "a cluster has one leader script; for an address and a service together, see zraft help redis"


def checked(text: str, scripts: Scripts) -> FloatingIp:
    """Return the value of the flag; raise `ConfigError` if the script could not hold that address on this host."""
    if any(scripts):
        raise ConfigError(f"--floating-ip and {scripts.words.split()[0]} exclude each other: {_WITH_SERVICE}")
    try:
        floating = FloatingIp.parse(text)
        _check_rights()
        interfaces = read_interfaces()
        floating.refuse_own(interfaces)
        floating.choose(interfaces)
    except ZraftError as error:
        raise ConfigError(f"--floating-ip: {error}") from error
    return floating


def refuse_taken(floating: FloatingIp) -> None:
    """Raise `ConfigError` if another host has the address of a new cluster, as after a typo."""
    interface = floating.choose(read_interfaces())
    try:
        is_taken = is_in_use(floating.address.ip, interface)
    except OSError as error:
        raise ConfigError(f"--floating-ip: cannot use {interface.name}: {error.strerror}; check its link") from error
    if is_taken:
        raise ConfigError(
            f"--floating-ip: another host answers for {floating.address.ip}; choose a free address, or remove it there"
        )


def _check_rights() -> None:
    if not (status := status_fields(os.getpid())):
        raise ConfigError("needs Linux with /proc; write your own scripts: zraft help leader-scripts")
    # The programs of a user other than root inherit only the ambient capabilities.
    held = int(status.get("CapAmb" if os.geteuid() else "CapEff", "0"), 16)
    if missing := [name for name, bit in CAPABILITIES.items() if not held >> bit & 1]:
        fix = "run this command as root, with sudo" if os.geteuid() else "in a container, add that with --cap-add"
        raise ConfigError(f"needs {' and '.join(missing)} to add and announce the address; {fix}")


def with_hooks(text: str, settings: Config, floating: FloatingIp) -> str:
    """Return the text of a configuration with the hooks for an address; `settings` are those of `text`.

    Raises `ConfigError` if these hooks would replace other scripts, or be replaced by them.
    """
    for event in ("leader", "follower"):
        program, variable = settings.hooks.program(event), settings.origins.get(f"hooks.{event}")
        if variable or (program is not None and program.run[:2] != SCRIPT):
            where = variable or settings.path
            raise ConfigError(f"--floating-ip: {where} already sets the {event} script: {_WITH_SERVICE}")
    run = [*SCRIPT, str(floating)]
    values: dict[tuple[str, ...], object] = {("leader", "run"): run, ("follower", "run"): run}
    if not is_configured(settings):  # A repeated join keeps the user's own limits.
        values = {
            ("leader",): {"run": run, "mode": "service"},
            ("follower",): {"run": run, "timeout_ms": CLEANUP_MS},
            ("grace_ms",): GRACE_MS,
        }
        if (settings.election.timeout_upper_ms, settings.heartbeat) == (Election().timeout_upper_ms, Heartbeat()):
            values["yield_after_ms",] = YIELD_AFTER_MS
    check = settings.hooks.check
    if check is None and not is_configured(settings):
        values["check",] = {"run": [*run, "check"]}
    elif check is not None and check.run[:2] == SCRIPT:
        values["check", "run"] = [*run, "check"]
    try:
        for place, value in values.items():
            text = with_value(text, ("hooks", *place), value)
    except UnusualLayout as error:
        raise ConfigError(f"{settings.path}: cannot be changed in this format; see zraft help floating-ip") from error
    return text


def is_configured(settings: Config) -> bool:
    """Return whether the leader script of a configuration is the bundled script for a floating IP."""
    program = settings.hooks.program("leader")
    return program is not None and program.run[:2] == SCRIPT
