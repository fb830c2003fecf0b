"""Checks the calls of ``zraft-floating-ip`` in the hooks, which users edit by hand to change an address."""

from collections.abc import Iterator
lazy from shutil import which

from zraft.config import Config
from zraft.config.job.definition import Job
from zraft.errors import ConfigError
from zraft.job.script_env import ScriptEnvironment
lazy from zraft.floating_ip.address import parse_all


def address_warnings(config: Config) -> Iterator[str]:
    """Yield the mistakes in those calls. The users and files of the configuration must have passed their checks."""
    scripts = Job.of(config.hooks).scripts
    calls = {}
    for event in ("leader", "follower"):
        if event in scripts and (call := scripts[event].floating_ips):
            calls[event] = call
    if not calls:
        return
    for event, call in calls.items():
        try:
            parse_all(call.addresses)
        except ConfigError as error:
            yield f"hooks.{event}: {error}"
        path = ScriptEnvironment.of(scripts[event], config).path_env["PATH"]
        command = scripts[event].command
        if command and "/" not in command.program and not which(command.program, path=path):
            yield f"hooks.{event}: {command.program}: no such program is on the PATH; correct the name, or install it"
    if len({frozenset(call.ips) for call in calls.values()}) > 1:
        yield "hooks.follower: has other floating IPs than hooks.leader; write the same in both lines"
