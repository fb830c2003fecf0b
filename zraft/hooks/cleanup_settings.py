"""What a node's settings say about the cleanup after its `leader` script: which script does it, and where. No I/O."""

import json
import os
import zlib

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.debts import Debt
from zraft.hooks.guard.script_lease import CLEANERS
from zraft.hooks.programs import HookSettings, Program
from zraft.system.links import SNAPSHOT, TAKE_SNAPSHOT, as_it_stood, on_the_way_to

_CHECKSUMS = 1 << 20
"""Enough to notice an edit, and too few to identify a password among the arguments."""


def cleaners_of(settings: HookSettings) -> dict[str, Program]:
    """Return the user's own cleanup scripts by their events, `follower` first."""
    return {event: each for event in CLEANERS if (each := settings.programs.get(event)) and each.own_command}


def new_debt(settings: HookSettings) -> Debt:
    """Return the debt of a new run of the `leader` script, without its links."""
    leader = settings.programs.get("leader")
    cleaner = next(iter(cleaners_of(settings)), "")
    is_oneshot = leader is not None and bool(leader.own_command) and leader.mode is Mode.ONESHOT
    lacks_mode = leader is not None and bool(leader.own_command) and not leader.is_mode_given
    if not (cleaner or is_oneshot or lacks_mode):
        return Debt()
    return Debt(_checksum(settings, "leader"), cleaner, _checksum(settings, cleaner), is_lasting=is_oneshot)


def link_variables(settings: HookSettings, event: str, owed_links: str) -> dict[str, str]:
    """Return the variables by which a `leader` run takes a snapshot of its cleanup's links, or a cleanup gets that."""
    if event in CLEANERS and owed_links:
        return {SNAPSHOT: owed_links}
    cleaners = cleaners_of(settings).values()
    if event != "leader" or not cleaners:
        return {}
    directories = []
    for each in cleaners:
        directories += [each.cwd or settings.cwd, *each.path_env.get("PATH", "").split(os.pathsep)]
    return {TAKE_SNAPSHOT: json.dumps([*dict.fromkeys(directories)])}


def place_to_repair(settings: HookSettings, links: str) -> str:
    """Return the file of the cleanup that follows these links; its directory, if its command names no file."""
    script = next(iter(cleaners_of(settings).values()), None)
    if script is None:
        return ""
    cwd = script.cwd or settings.cwd
    is_program = script.own_command is not None and script.file == script.own_command.program
    path = os.path.normpath(os.path.join(as_it_stood(cwd, links), script.file))
    if is_program:  # An absolute path among the arguments is passed on as it is written.
        path = as_it_stood(path, on_the_way_to(cwd, links))
    return path.encode(errors="backslashreplace").decode()


def _checksum(settings: HookSettings, event: str) -> int:
    program = settings.programs.get(event)
    definition = None if program is None else [str(program.own_command), program.cwd or settings.cwd]
    return 1 + zlib.crc32(json.dumps(definition).encode()) % _CHECKSUMS
