"""Starts a user's command as a C program would: with what this process has inherited, and nothing of Python's."""

import errno
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress

from zraft.system import procfs
from zraft.system.descriptors import open_descriptors

NOT_FOUND = 127
"""The exit code for a program that does not exist, as in a shell."""
NOT_RUNNABLE = 126
"""The exit code for a program that exists but cannot be started, as in a shell."""
TRANSIENT_ERRORS = (errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ETXTBSY)
"""The transient errors of execve(2). ETXTBSY means that the program is being written."""
SHELL = "/bin/sh"
_MISSING = (errno.ENOENT, errno.ENOTDIR)


def inherited_environment() -> dict[bytes, bytes]:
    """Return the environment without the LC_CTYPE that Python sets in the C locale (PEP 538), if the system tells."""
    variables = dict(os.environb)
    with suppress(*procfs.UNREADABLE), open("/proc/self/environ", "rb") as file:
        original = [each for each in file.read().split(b"\0") if each.startswith(b"LC_CTYPE=")]
        if original:
            variables[b"LC_CTYPE"] = original[0].partition(b"=")[2]
        else:
            variables.pop(b"LC_CTYPE", None)
    return variables


def inherited_descriptors() -> list[int]:
    """Return the open descriptors that this process has got from its parent.

    Those of Python close on exec (PEP 446).
    """
    found = []
    for descriptor in open_descriptors():
        with suppress(OSError):  # It has been closed since.
            if os.get_inheritable(descriptor):
                found.append(descriptor)
    return found


def become_user(uid: int, gid: int, groups: list[int]) -> None:
    """Change to another user. Groups come first, because only the old user may change them."""
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)


def become(command: Sequence[str], environment: Mapping[bytes, bytes]) -> tuple[int, str]:
    """Replace this process by a command, as execvp(3) does; if it cannot be run, return the exit code and the reason.

    Unlike `os.execvp`, it has the shell run a script without ``#!``.
    """
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the command would inherit that.
        signal.signal(number, signal.SIG_DFL)
    program, *arguments = command
    search = os.fsdecode(environment.get(b"PATH", os.defpath)).split(os.pathsep)
    error_number = errno.ENOENT
    if "/" in program:
        paths = [program]
    else:  # An empty entry of PATH means the working directory, and an empty name is found nowhere.
        paths = [os.path.join(each or ".", program) for each in search if program]
    for path in paths:
        failure = _execute(path, command, environment)
        if failure == errno.ENOEXEC:
            failure = _execute(SHELL, [SHELL, path, *arguments], environment)
        if error_number in _MISSING:  # A file that cannot be run says more than one that is missing.
            error_number = failure
    exit_code = NOT_FOUND if error_number in _MISSING else NOT_RUNNABLE
    return exit_code, os.strerror(error_number)


def _execute(path: str, command: Sequence[str], environment: Mapping[bytes, bytes]) -> int:
    """Replace this process by the program at `path`; return the error number if that fails."""
    try:
        os.execve(path, [*command], environment)  # noqa: S606 - the user's own command
    except OSError as error:
        return error.errno or errno.EINVAL
    except ValueError:
        return errno.EINVAL
