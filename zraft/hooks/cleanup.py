"""What a node's settings say about the cleanup after its `leader` script: which script does it, and where. No I/O."""

import json
import os
import zlib

from zraft.config.job.definition import Mode
from zraft.hooks.deciding.debts import Debt
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.hooks.programs import HookSettings, Program
from zraft.system.links import CODE_FILE, SNAPSHOT, TAKE_SNAPSHOT, as_it_stood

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
    file = settings.programs[event].file
    own = {CODE_FILE: file} if "/" in file else {}
    if event in CLEANERS and owed_links:
        return own | {SNAPSHOT: owed_links}
    cleaners = cleaners_of(settings).values()
    if event != "leader" or not cleaners:
        return {}
    directories = []
    for each in cleaners:
        cwd = each.cwd or settings.cwd
        program = each.own_command.program if each.own_command else ""
        directories += [cwd, os.path.dirname(program), os.path.join(cwd, os.path.dirname(each.file))]
        directories += each.path_env.get("PATH", "").split(os.pathsep)
    return own | {TAKE_SNAPSHOT: json.dumps([*dict.fromkeys(directories)])}


def place_to_repair(settings: HookSettings, links: str) -> str:
    """Return the file of the cleanup that follows these links; its directory, if its command names no file."""
    script = next(iter(cleaners_of(settings).values()), None)
    if script is None:
        return ""
    path = as_it_stood(os.path.join(script.cwd or settings.cwd, script.file), links)
    return path.encode(errors="backslashreplace").decode()


def _checksum(settings: HookSettings, event: str) -> int:
    program = settings.programs.get(event)
    definition = None if program is None else [str(program.own_command), program.cwd or settings.cwd]
    return 1 + zlib.crc32(json.dumps(definition).encode()) % _CHECKSUMS
