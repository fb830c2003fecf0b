"""A Python as on a system that is not Linux, for all processes of a cluster, including guard and keeper.

`install` writes a program that stands in for ``python``. It deletes names before anything else runs, and names itself in
`sys.executable`, so that the same holds for every Python that is started from it. It can also take away system calls and
``/proc``.
"""

import ctypes
import errno
import fnmatch
import os
import runpy
import struct
import sys
import types

NOT_POSIX = {
    "os": "eventfd* EFD_* pidfd_* PIDFD_* P_PIDFD memfd_create MFD_* timerfd_* TFD_* pipe2 fdatasync preadv pwritev"
    " RWF_* posix_fallocate posix_fadvise sched_*affinity getrandom splice copy_file_range *xattr setns unshare"
    " getresuid setresuid O_PATH O_TMPFILE O_DIRECT O_NOATIME",
    "select": "epoll EPOLL* POLLRDHUP",
    "time": "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    "signal": "sigwaitinfo sigtimedwait pidfd_send_signal SIGPWR SIGRTMIN SIGRTMAX SIGSTKFLT SIGPOLL SIGCLD",
    "resource": "prlimit RUSAGE_THREAD RLIMIT_NICE RLIMIT_RT* RLIMIT_MSGQUEUE RLIMIT_SIGPENDING",
    "socket": "TCP_INFO TCP_CORK TCP_QUICKACK TCP_KEEPIDLE TCP_USER_TIMEOUT SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK MSG_MORE",
    "_socket": "TCP_INFO TCP_USER_TIMEOUT",
    "fcntl": "F_SETPIPE_SZ F_GETPIPE_SZ F_OFD_*",
}
"""What CPython has on Linux, but not on every Mac."""
CALLS = {
    "x86_64": {"prctl": 157, "timerfd_create": 283, "pidfd_open": 434},
    "aarch64": {"prctl": 167, "timerfd_create": 85, "pidfd_open": 434},
}
"""The numbers of the system calls that a bare system lacks."""


def install(place, *, is_bare):
    """Write the program into a directory, and return its path. A bare one also lacks `CALLS` and ``/proc``."""
    program = place / "python"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -S {__file__} {int(is_bare)} "$0" "$@"\n')
    program.chmod(0o755)
    return program


def delete_names():
    for name, patterns in NOT_POSIX.items():
        module = __import__(name)
        for each in {found for pattern in patterns.split() for found in fnmatch.filter(dir(module), pattern)}:
            delattr(module, each)
            if each in getattr(module, "__all__", ()):
                module.__all__.remove(each)
    sys.modules.pop("selectors", None)  # It has seen epoll.


def refuse_calls():
    """Let the kernel answer ENOSYS, for this process and all its descendants (seccomp(2))."""
    load, jump_if_equal, leave, allow, fail = 0x20, 0x15, 0x06, 0x7FFF0000, 0x00050000 | errno.ENOSYS
    steps = [(load, 0, 0, 0)]
    for number in CALLS[os.uname().machine].values():
        steps += [(jump_if_equal, 0, 1, number), (leave, 0, 0, fail)]
    steps.append((leave, 0, 0, allow))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(38, 1, 0, 0, 0) == 0:  # PR_SET_NO_NEW_PRIVS
        assert libc.prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code)), 0, 0) == 0  # PR_SET_SECCOMP
    assert libc.prctl(38, 1, 0, 0, 0) == -1, "prctl still works"


def hide_proc():
    """Cover ``/proc`` in a mount namespace of this process and its descendants; without that privilege, only for Python."""
    new_namespace, recursive_private = 0x20000, ctypes.c_ulong(0x4000 | 0x40000)
    libc = ctypes.CDLL(None)
    if not os.path.exists("/proc/self"):
        return
    if libc.unshare(new_namespace) == 0 and libc.mount(None, b"/", None, recursive_private, None) == 0:
        libc.mount(b"none", b"/proc", b"tmpfs", ctypes.c_ulong(0), None)
    if os.path.exists("/proc/self"):
        sys.addaudithook(refuse_proc)


def refuse_proc(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/dev/fd")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(arguments[0]))


def set_directory(directory, *, is_forced=False):
    """Put the directory of the program on the path in place of that of this file, as Python would."""
    if not sys.flags.safe_path:
        sys.path[0] = directory
    elif is_forced:
        sys.path.insert(0, directory)


def main(is_bare, program, *words):
    delete_names()
    if int(is_bare):
        refuse_calls()
        hide_proc()
    flags = []
    while words[0] in ("-S", "-E", "-s", "-I"):
        flags, words = [*flags, words[0]], words[1:]
    if "-S" not in flags:
        __import__("site").main()
    sys.executable = program
    if words[0] == "-m":
        sys.argv = list(words[1:])
        set_directory(os.getcwd())
        runpy.run_module(words[1], run_name="__main__", alter_sys=True)
    elif words[0] == "-c":
        sys.argv = ["-c", *words[2:]]
        set_directory("")
        exec(words[1], vars(types.ModuleType("__main__")))
    else:
        sys.argv = list(words)
        set_directory(os.path.dirname(os.path.abspath(words[0])), is_forced="-E" in flags)
        runpy.run_path(words[0], run_name="__main__")


if __name__ == "__main__":
    main(*sys.argv[1:])
