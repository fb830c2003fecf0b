"""Finds out whether other users could replace a script, and says in one line how to fix that.

A user who can write a script, or replace it through one of the directories and links on its path, can run any command
as the user of the node. So the whole path is checked, not only the file.

A *script* is the file of a hook, or of the health check.
"""

import os
import shlex
import stat
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from zraft.system.modes import lacks_modes

WITHOUT_MODES = "on a file system without modes, set hooks.check_permissions to false"
_NO_MODES = (
    "this file system has no modes; if you trust all users of this host, start with"
    " ZRAFT_HOOKS_CHECK_PERMISSIONS=false (hooks.check_permissions); else move the script to another file system"
)
ON_READ_ONLY_MOUNT = (
    "that cannot be changed on a read-only mount; if you trust all who can change its source,"
    " set hooks.check_permissions to false (ZRAFT_HOOKS_CHECK_PERMISSIONS=false)"
)
MAKE_EXECUTABLE = "chmod +x"
_LINKS_MAX = 40
"""Limit of links on one path, as in the kernel."""
_NAMED_MAX = 3
"""How many permission problems a message lists; the suggested command fixes all."""


class Flaw(NamedTuple):
    """Something wrong with the owner or the mode of a file or a directory."""

    text: str
    path: str
    fix: str
    """The shell command that fixes the flaw, without the path."""
    is_error: bool = True


def flaws_of(script: str, trusted: Collection[int]) -> Iterator[Flaw]:
    """Yield the unsafe owners and modes along an existing script's path; `trusted` has the permitted owners' ids."""
    for step in steps_to(script):
        info = os.lstat(step)
        user = os.geteuid()
        name = f"directory {step}" if stat.S_ISDIR(info.st_mode) else step
        sudo = "" if user in (0, info.st_uid) else "sudo "
        if info.st_uid not in trusted:
            yield Flaw(f"{name} belongs to another user (uid {info.st_uid})", step, f"{sudo}chown -h {user}")
        # The mode of a link has no meaning. In a sticky directory, only the owner of a file can replace it.
        if stat.S_ISLNK(info.st_mode) or (stat.S_ISDIR(info.st_mode) and info.st_mode & stat.S_ISVTX):
            continue
        if info.st_mode & stat.S_IWOTH:
            yield Flaw(f"{name} is writable by every user", step, f"{sudo}chmod go-w")
        elif info.st_mode & stat.S_IWGRP:
            why = ", which a script run as root must not be" if user == 0 else ""
            yield Flaw(f"{name} is writable by its group{why}", step, f"{sudo}chmod go-w", is_error=user == 0)


def describe(flaws: Iterable[Flaw]) -> str:
    """Return what is wrong, errors first, and one command that fixes all of it."""
    found = sorted(dict.fromkeys(flaws), key=lambda flaw: not flaw.is_error)  # Each flaw once.
    texts = [flaw.text for flaw in found[:_NAMED_MAX]]
    if len(found) > _NAMED_MAX:
        texts.append(f"and {len(found) - _NAMED_MAX} more")
    if found[0].is_error and any(_is_read_only(flaw.path) for flaw in found if flaw.fix != MAKE_EXECUTABLE):
        return f"{', '.join(texts)}; {ON_READ_ONLY_MOUNT}"
    if has_no_modes(found):
        return f"{texts[0]}; {_NO_MODES}"
    paths_by_fix: dict[str, list[str]] = {}
    for flaw in found:
        paths_by_fix.setdefault(flaw.fix, []).append(flaw.path)
    commands = [f"{fix} {shlex.join(paths)}" for fix, paths in paths_by_fix.items()]
    advice = f" ({WITHOUT_MODES}); run" if found[0].is_error else "; safer"
    return f"{', '.join(texts)}{advice}: {' && '.join(commands)}"


def has_no_modes(flaws: Iterable[Flaw]) -> bool:
    """Return whether a flawed file is on a file system without modes, where chmod and chown cannot fix it."""
    return any(lacks_modes(os.path.dirname(flaw.path)) for flaw in flaws if flaw.is_error and os.path.isfile(flaw.path))


def _is_read_only(path: str) -> bool:
    return bool(os.statvfs(os.path.dirname(path) if os.path.islink(path) else path).f_flag & os.ST_RDONLY)


def steps_to(path: str) -> Iterator[str]:
    """Yield every directory, link and file on the way to `path`, from the root on."""
    yield "/"
    here = "/"
    rest = os.path.abspath(path).split("/")[1:]
    links = 0
    while rest:
        name = rest.pop(0)
        if name in ("", "."):
            continue
        if name == "..":
            here = os.path.dirname(here)
            continue
        step = os.path.join(here, name)
        yield step
        if not os.path.islink(step):
            here = step
            continue
        links += 1
        assert links <= _LINKS_MAX, f"{path} exists, but its path has more links than the kernel follows"
        target = os.readlink(step)
        if target.startswith("/"):
            here = "/"
        rest = target.split("/") + rest
