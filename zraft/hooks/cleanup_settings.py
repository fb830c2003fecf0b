"""What a node's settings say about the cleanup: which hook undoes a run of the leader hook, and where. No I/O.

The cleanup is a run of the follower hook or of the stop hook. Until it has succeeded, it is a `PendingCleanup`.

A deployment may switch a symbolic link such as ``current`` while the job runs, but the cleanup must run in the release
that has started the job. So each run of the leader hook takes a snapshot of where the links point
(`zraft.system.links`), and its cleanup follows that snapshot. `links` always means such a snapshot.
"""

import json
import os
import zlib

from zraft.config.job.definition import Mode
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.pending_cleanups import PendingCleanup
from zraft.hooks.programs import HookSettings
from zraft.system.links import NAME_RELEASE, SNAPSHOT, TAKE_SNAPSHOT, as_it_stood

_CHECKSUMS = 1 << 20
"""The number of different checksums: enough to notice an edit, and too few to identify a password in the arguments."""


def new_cleanup(settings: HookSettings) -> PendingCleanup:
    """Return the pending cleanup that a new run of the leader hook creates. Its `links` are not known yet."""
    leader = settings.leader
    hook = settings.cleanup.hook
    is_own = leader.own_command is not None
    if not (hook or (is_own and leader.mode is not Mode.SERVICE)):
        return PendingCleanup()
    return PendingCleanup(
        job=_checksum(settings, "leader"),
        event=hook,
        cleanup=_checksum(settings, hook),
        is_lasting=is_own and leader.mode is Mode.ONESHOT,
        is_optional="follower" in settings.programs and not settings.retries("follower"),
    )


def link_variables(settings: HookSettings, event: str, owed_links: str) -> dict[str, str]:
    """Return the variables that tell the keeper how to treat links for a run of `event`.

    A cleanup gets `owed_links`, the snapshot of the run that it undoes. The leader hook gets the directories of the
    cleanup hooks, of whose links it must take a snapshot. The job also names its release.
    """
    if event in CLEANUP_EVENTS and owed_links:
        return {SNAPSHOT: owed_links}
    if event != "leader":
        return {}
    release = (
        {NAME_RELEASE: json.dumps([settings.config_path, *settings.leader.code_files])} if settings.has_job else {}
    )
    cleanup_hooks = [settings.programs[each] for each in settings.cleanup.own]
    if not cleanup_hooks:
        return release
    directories = [*settings.cleanup_directories]
    for each in cleanup_hooks:
        directories += [each.cwd or settings.cwd, *each.path_env.get("PATH", "").split(os.pathsep)]
    return release | {TAKE_SNAPSHOT: json.dumps([*dict.fromkeys(directories)])}


def place_to_repair(settings: HookSettings, links: str) -> str:
    """Return the file that the cleanup runs with this snapshot of links, so that the user can repair a failing hook.

    If the hook's command names no file, return its working directory.
    """
    hook = settings.programs.get(settings.cleanup.hook)
    if hook is None:
        return ""
    if hook.group_file:
        return "the service's manager"
    cwd = hook.cwd or settings.cwd
    is_program = hook.own_command is not None and hook.file == hook.own_command.program
    # `as_it_stood` replaces each link in a path by its target in the snapshot.
    path = os.path.normpath(os.path.join(as_it_stood(cwd, links), hook.file))
    # The keeper applies the links to the program too, but passes arguments on as they are written.
    if is_program:
        path = as_it_stood(path, links)
    return path.encode(errors="backslashreplace").decode()


def _checksum(settings: HookSettings, event: str) -> int:
    """Return a checksum of a hook's command and directory. It is never 0, which means "none" in a `PendingCleanup`."""
    program = settings.programs.get(event)
    definition = None if program is None else [str(program.own_command), program.cwd or settings.cwd]
    return 1 + zlib.crc32(json.dumps(definition).encode()) % _CHECKSUMS
