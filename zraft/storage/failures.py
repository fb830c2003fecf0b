"""The error message for each way in which a data directory can fail: what failed, where, and what to do."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from zraft.errors import StorageError, TemporaryStorageError

_is_command = ContextVar("is_command", default=False)
"""Whether the advice is for a command, and not for a node."""
_FREE = "free some space, and {again}"
_OWN = "make the directory and all in it belong to the user of the node (chown, chmod -R u+rwX)"
_DIRECTORY = "a data directory must be a directory: move what is there away, or configure another storage.directory"
_ADVICE = {
    errno.ENOSPC: _FREE,
    errno.EDQUOT: _FREE,
    errno.EROFS: "mount the file system for writing, and {again}",
    errno.EACCES: _OWN,
    errno.EPERM: _OWN,
    errno.ENOTDIR: _DIRECTORY,
    errno.EEXIST: _DIRECTORY,
    errno.ELOOP: "symbolic links are not followed here: replace the link by the file itself",
    errno.ENOENT: "it was removed while in use: find out by what, and {again}",
    errno.EMFILE: "raise the limit of open files (ulimit -n), and {again}",
    errno.ENFILE: "raise the limit of open files of this host (fs.file-max), and {again}",
    errno.ENOLCK: "two nodes could write there at once: choose another file system with --dir or storage.directory",
    errno.ENOMEM: "free some memory, and {again}",
}
"""What to do, by error number. `system_error` fills in ``{again}``."""
NO_ROOM = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EFBIG))
"""The error numbers which mean that a file cannot grow."""
_TEMPORARY = frozenset((errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM))
"""Failures that may end by themselves, or when a resource is freed. The supervisor restarts a node after these."""
_OTHERWISE = "find the cause (the kernel's log may name it), and {again} once it is gone"
_ELSEWHERE = "no file can be made there: name another place"
_ADVICE_ELSEWHERE = {
    errno.ENOSPC: "free some space, or name another place",
    errno.EDQUOT: "free some space, or name another place",
    errno.EROFS: "mount the file system for writing, or name another place",
    errno.EACCES: "let the user of this command write there, or name another place",
    errno.EPERM: "let the user of this command write there, or name another place",
    errno.ENOENT: _ELSEWHERE,
    errno.EINVAL: _ELSEWHERE,
    errno.EBADF: "open that descriptor for the command, or name another place",
    errno.ENXIO: _ELSEWHERE,
    errno.ELOOP: "correct the links, or name another place",
    errno.EPIPE: "its reader has ended before it had everything",
}
"""Advice for a place that the user of a command has chosen."""
_elsewhere = ContextVar("elsewhere", default=False)
"""Whether `_ADVICE_ELSEWHERE` applies."""
_has_quorum = ContextVar("has_quorum", default=True)
"""Whether the cluster may have a quorum; only a quorum can replace a member."""


@contextmanager
def as_storage_error(what: str, directory: str) -> Iterator[None]:
    """Raise an `OSError` of the block as a `StorageError`; `what` is the verb, as in ``cannot write``."""
    try:
        yield
    except OSError as error:
        raise system_error(what, error, directory) from error


@contextmanager
def advice_for_command(*, elsewhere: bool = False, has_quorum: bool = True) -> Iterator[None]:
    """Adapt the advice in messages of the block to a command that runs while the node does not.

    `elsewhere` says that the command can also write to another place. Without `has_quorum`, no member can be replaced.
    """
    with _is_command.set(True), _elsewhere.set(elsewhere), _has_quorum.set(has_quorum):
        yield


def system_error(what: str, error: OSError, directory: str) -> StorageError:
    """Return the error for a failed system call; `what` is the verb, as in ``cannot write``."""
    where = error.filename or directory
    text = error.strerror or str(error) or type(error).__name__
    number = error.errno or 0
    advice = _ADVICE.get(number, _OTHERWISE)
    if _elsewhere.get():
        advice = _ADVICE_ELSEWHERE.get(number, advice)
    is_node = not _is_command.get()
    again = "start the node again" if is_node else "run the command again"
    error_class = TemporaryStorageError if is_node and number in _TEMPORARY else StorageError
    return error_class(f"cannot {what} {where}: {text}; {advice.format(again=again)}")


def lacks_memory(error: Exception) -> bool:
    """Return whether Python, the system or ZeroMQ has raised `error` for lack of memory."""
    return isinstance(error, MemoryError) or getattr(error, "errno", None) == errno.ENOMEM


def out_of_memory() -> TemporaryStorageError:
    """Return the error for a node that ends because of `lacks_memory`."""
    return TemporaryStorageError(
        "not enough memory; free some, or raise the limit of this node (ulimit -v, or MemoryMax= of systemd), and start"
        " the node again"
    )


def log_damaged(directory: str, name: str, offset: int, reason: str, node: str) -> StorageError:
    """Return the error for damage to the log that no crash can cause. No file has been changed at this point."""
    return StorageError(
        f"{directory}/{name}: damaged at offset {offset}: {reason}; nothing was changed: put back an intact copy of"
        f" {directory}{_or_replace('it', node)}"
    )


def log_too_old(directory: str, name: str, snapshot_term: int, term: int, node: str) -> StorageError:
    """Return the error for a log whose term is lower than that of a snapshot. No file has been changed yet."""
    return StorageError(
        f"{directory}/{name}: is of term {snapshot_term}, but the log knows no term above {term}: the end of the log"
        " is lost, with acknowledged entries and votes of this node; nothing was changed:"
        f" put back an intact copy of {directory}{_or_replace('it', node)}"
    )


def log_missing(directory: str, trace: str, node: str) -> StorageError:
    """Return the error for a directory without a log, though the file `trace` shows that there was one."""
    return StorageError(
        f"{directory}: the log is lost: {trace!r} shows that there was one; acknowledged entries and votes of this"
        f" node are lost with it; put its files back (*.wal){_or_replace(directory, node)}"
    )


def segment_missing(directory: str, name: str, reason: str, node: str) -> StorageError:
    """Return the error for a segment that the log needs and that is not there."""
    return StorageError(f"{directory}/{name}: missing: {reason}; put the file back{_or_replace(directory, node)}")


def _or_replace(directory: str, node: str) -> str:
    """Return the advice for users without an intact copy; empty if no quorum can replace the member."""
    if not _has_quorum.get():
        return ""
    return f", or keep {directory} aside, start the node without it, and replace this member: {replace_command(node)}"


def replace_command(node: str) -> str:
    """Return the command with which a node that has lost its data joins again.

    If the node is one of `zraft cluster up` and has failed with this advice, the command also sets its data aside
    and starts it.
    """
    return f"zraft member replace {node}"
