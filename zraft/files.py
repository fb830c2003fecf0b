"""Lock files, and changes of small files and directories that are durable when the functions return.

Data directories use the `FileSystem` interface of `storage.filesystem` instead.
"""

import errno
import fcntl
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread

from zraft.system import file_lock
from zraft.system.disk import sync
from zraft.system.modes import lacks_modes

LOOK_EVERY_S = 2.0
"""How often `LockWatch` looks at its file. The standard library has no notification for removed files."""


class Lock:
    """A lock on a file (flock), held until `release` or the end of the process. Raises like `file_lock.acquire`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._fd = file_lock.acquire(path)

    def release(self) -> None:
        """Release the lock. The file stays, because removing it could conflict with the next lock holder."""
        os.close(self._fd)


class Release:
    """Waits until the process that holds a lock now has released it, as it does when it exits.

    This works for any process, also for one that is not a child, and for one whose parent does not collect it.
    """

    def __init__(self, path: Path) -> None:
        self._thread = Thread(target=self._run, args=(path,), name="lock release", daemon=True)
        self._thread.start()

    def wait(self, within_s: float) -> bool:
        """Return whether the lock has been free in that time."""
        self._thread.join(within_s)
        return not self._thread.is_alive()

    def _run(self, path: Path) -> None:
        with suppress(OSError), path.open("rb") as file:  # Without a file there is nothing to wait for.
            fcntl.flock(file, fcntl.LOCK_SH)


class LockWatch:
    """Stops this process with SIGTERM when its lock file is removed or replaced, since another could then start.

    A thread looks at the file, because a file system may hang. That thread calls `log` with the reason, before the
    signal. The locked file stays open.
    """

    def __init__(self, path: Path, log: Callable[[str], None]) -> None:
        self.lost = ""
        """Why the lock is useless; empty while it is in place."""
        self._path = path
        self._log = log
        self._closed = Event()
        info = path.lstat()
        self._file = info.st_dev, info.st_ino
        """What identifies the locked file, whatever its name."""
        Thread(target=self._run, name="lock watch", daemon=True).start()

    def look(self) -> str:
        """Look at the file now, and return why the lock is useless; empty while it is in place."""
        change = self._change()
        if change:
            self.lost = f"{self._path} was {change} while in use, so nothing prevents a second start"
        return self.lost

    def close(self) -> None:
        """Stop watching."""
        self._closed.set()

    def _run(self) -> None:
        while not self._closed.wait(LOOK_EVERY_S):
            if self.look() and not self._closed.is_set():
                self._log(self.lost)
                os.kill(os.getpid(), signal.SIGTERM)
                return

    def _change(self) -> str:
        """Return what has happened to the file; empty if nothing has, or if the file system does not tell."""
        try:
            info = self._path.lstat()
        except FileNotFoundError, NotADirectoryError:
            return "removed"
        except OSError:
            return ""
        return "" if (info.st_dev, info.st_ino) == self._file else "replaced"


def replace_text(path: Path, text: str, mode: int, *, is_user_file: bool = False) -> None:
    """Create or replace a file atomically: readers find either the old text or the new one, even after a power failure.

    The text is first written to a file next to it, with the suffix ``.draft``. A device, a pipe or a mount point is
    refused.

    The file keeps its owner, if this user may set that. If not, and it is a file of the user's (`is_user_file`), this
    raises PermissionError. Any other file that is new gets its owner by `inherit_owner`.
    """
    if path.exists() and not (path.is_file() or path.is_dir()):
        raise OSError(errno.ESPIPE, "it is not a regular file", str(path))
    draft = path.with_name(f"{path.name}.draft")
    try:
        with open(
            os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "w", encoding="utf-8"
        ) as file:
            file.write(text)
            if not keep_owner(file.fileno(), path) and is_user_file:
                draft.unlink()
                raise PermissionError(errno.EPERM, "only its owner or root can keep its owner and group")
            if not (is_user_file or path.exists()):
                inherit_owner(draft)
            _set_mode(file.fileno(), mode, path.parent)
            file.flush()
            sync(file.fileno())
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(draft)) from None  # Only some of these calls name the file.
    try:
        os.replace(draft, path)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        draft.unlink()  # Writing in place would work, but a crash could then leave half a file.
        raise OSError(errno.EBUSY, "it is a mount point, which cannot be replaced", str(path)) from None
    sync_directory(str(path.parent))


def _set_mode(descriptor: int, mode: int, directory: Path) -> None:
    try:
        os.fchmod(descriptor, mode)
    except OSError:
        if not lacks_modes(directory):  # Some of those file systems ignore a mode, and others refuse it.
            raise


def keep_owner(new: int | Path, old: Path) -> bool:
    """Give a new file the owner and group of the file that it replaces, if any; return False if this user may not."""
    if not old.exists():
        return True
    wanted = old.stat()
    found = os.stat(new)
    try:
        if (wanted.st_uid, wanted.st_gid) != (found.st_uid, found.st_gid):
            os.chown(new, wanted.st_uid, wanted.st_gid, follow_symlinks=isinstance(new, int))
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EINVAL):  # The second is for an id outside the user namespace.
            raise
        # After ``chown -R USER`` the group is still root's. It matters only if it has rights of its own.
        # So this compares the permission bits of the group with those of all other users.
        return wanted.st_uid == found.st_uid and wanted.st_mode >> 3 & 0o7 == wanted.st_mode & 0o7
    return True


def inherit_owner(new: Path) -> None:
    """If root has created a file in the directory of another user, give it to that user, whose node must read it."""
    if os.geteuid() == 0 and new.parent.stat().st_uid != 0:
        keep_owner(new, new.parent)


def why_unwritable(error: OSError) -> str:
    """Return why a file could not be written, with the fix."""
    match error.errno:
        case errno.ESPIPE | errno.ELOOP:
            fix = "name another file"
        case errno.ENOSPC | errno.EDQUOT:
            fix = "free some space there"
        case errno.EBUSY:
            fix = "mount its directory instead"
        case errno.EROFS:
            fix = "mount its directory for writing"
        case errno.EACCES if error.filename and not os.path.lexists(error.filename):
            fix = "correct the permissions of its directory"
        case _:
            fix = "correct its permissions"
    return f"{error.strerror}; {fix}"


_never_recreated: set[Path] = set()
"""The directories that were given to `never_recreate`."""


def never_recreate(*directories: str | Path) -> None:
    """Forbid this process to create these directories again after a deletion. Those that are missing do not count."""
    _never_recreated.update(Path(os.path.realpath(each)) for each in directories if os.path.isdir(each))


def refuse_deleted(path: Path) -> None:
    """Raise FileNotFoundError if creating `path` would bring back a directory that was given to `never_recreate`."""
    for directory in _never_recreated:
        if not directory.exists() and Path(os.path.realpath(path)).is_relative_to(directory):
            raise FileNotFoundError(errno.ENOENT, "its directory was deleted", str(directory))


def make_directory(path: Path) -> None:
    """Create a directory that only its owner can use, unless it exists; missing parents get the usual modes."""
    refuse_deleted(path)
    missing = [each for each in (path, *path.parents) if not each.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for each in missing:
        sync_directory(str(each.parent))


def sync_directory(path: str) -> None:
    """Make the creations, renames and removals in a directory durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        sync(fd)
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from None
    finally:
        os.close(fd)
