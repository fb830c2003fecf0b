"""Lets a directory answer as the shared folders of WSL, Docker Desktop and VirtualBox do, within this process."""

import errno
import fcntl
import os
import socket


def fail(number):
    raise OSError(number, os.strerror(number))


def refuse_sockets(monkeypatch, number=errno.EOPNOTSUPP):
    monkeypatch.setattr(socket.socket, "bind", lambda *_: fail(number))


def make_sockets_regular_files(monkeypatch):
    monkeypatch.setattr(socket.socket, "bind", lambda _, path: open(path, "x").close())


def keep_sockets(monkeypatch):
    monkeypatch.setattr(os, "unlink", lambda *_, **__: fail(errno.ENOTSUP))


def drop_modes(monkeypatch, place):
    """Give all new files below `place` the mode 0777, and refuse to change a mode."""
    chmod = os.chmod

    def opened_to_all(create):
        def call(path, *rest, **named):
            result = create(path, *rest, **named)
            if str(path).startswith(str(place)):
                chmod(path, 0o777)
            return result

        return call

    for each in (place, *place.rglob("*")):
        chmod(each, 0o777)
    for name in ("open", "mkdir"):
        monkeypatch.setattr(os, name, opened_to_all(getattr(os, name)))
    for name in ("chmod", "fchmod"):
        monkeypatch.setattr(os, name, lambda *_, **__: fail(errno.EPERM))


def ignore_locks_of_creators(monkeypatch):
    """Let the descriptor that has created a file get any lock, and exclude nobody."""
    real_open, real_flock, has_created = os.open, fcntl.flock, {}

    def noting(path, *rest, **named):
        is_new = not os.path.lexists(path)
        has_created[descriptor := real_open(path, *rest, **named)] = is_new
        return descriptor

    monkeypatch.setattr(os, "open", noting)
    monkeypatch.setattr(fcntl, "flock", lambda file, how: has_created.get(file) or real_flock(file, how))
