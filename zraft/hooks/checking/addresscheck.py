"""Checks the hooks for floating IPs, which people edit to change an address."""

from collections.abc import Iterator

from zraft.config import Config
from zraft.config.addresshooks import EVENTS, call_of
from zraft.config.schema import scripts_of
from zraft.errors import ConfigError
from zraft.hooks.scriptenv import ScriptEnvironment


def address_warnings(config: Config) -> Iterator[str]:
    """Yield the mistakes in the calls of ``zraft-floating-ip``, for a configuration whose users and files are valid."""
    calls = {event: call for event in EVENTS if (call := call_of(config.hooks, event)) is not None}
    if not calls:
        return
    from shutil import which  # noqa: PLC0415 - other clusters start faster without these

    from zraft.floatingip.address import parse_all  # noqa: PLC0415

    for event, call in calls.items():
        try:
            parse_all(call.addresses)
        except ConfigError as error:
            yield f"hooks.{event}: {error}"
        path = ScriptEnvironment.of(scripts_of(config.hooks)[event], config).path_env["PATH"]
        if call.command and "/" not in call.command[0] and not which(call.command[0], path=path):
            yield f"hooks.{event}: {call.command[0]}: no such program is on the PATH; correct the name, or install it"
    if len({frozenset(call.ips) for call in calls.values()}) > 1:
        yield "hooks.follower: has other floating IPs than hooks.leader; write the same in both lines"
