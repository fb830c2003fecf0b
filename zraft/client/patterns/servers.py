"""Warns if a client or a singleton is created in the wrong process of a web server.

Some servers also import the program in a process that serves no requests, such as uWSGI's master or the parent process
of an auto-reloader.
"""

import functools
import logging
import os
import sys
import threading

from zraft.system.threads import calls_in

_RELOADERS = {
    "werkzeug._reloader": "run Flask with --no-reload or use_reloader=False, or create the singleton only if"
    " werkzeug.serving.is_running_from_reloader()",
    "django.utils.autoreload": "use runserver --noreload, or create the singleton in wsgi.py",
}
"""Maps the module of each web framework's auto-reloader to the fix that the warning suggests."""
_log = logging.getLogger("zraft.servers")
"""This logger has no `NullHandler`, so its warnings show without a setup of `logging`."""


def warn_of_uwsgi() -> None:
    """Warn if this process is uWSGI's master, or if uWSGI runs no threads.

    At a reload the master closes all descriptors, and calls no Python code before that (``uwsgi_reload`` in its
    core/master_utils.c). So a client cannot close in time, and libzmq may abort on a descriptor that is gone.
    """
    if not hasattr(uwsgi := sys.modules.get("uwsgi"), "masterpid") or uwsgi is None:
        return
    if uwsgi.masterpid() == os.getpid():
        _warn_once("zraft: a client in uWSGI's master can abort the server at a reload; start uWSGI with --lazy-apps")
    if not getattr(uwsgi, "has_threads", True):
        _warn_once("zraft: a client needs threads; start uWSGI with --enable-threads")


def warn_of_reloader(name: str) -> None:
    """Warn if the singleton `name` runs in the parent process of a development server's auto-reloader."""
    for module, fix in _RELOADERS.items():
        if module in sys.modules:
            main = sys._current_frames().get(threading.main_thread().ident or 0)
            if (module, "restart_with_reloader") in calls_in(main):
                _warn_once(f"zraft: singleton {name} runs in the reloader's parent, which keeps the old code; {fix}")


@functools.cache
def _warn_once(text: str) -> None:
    _log.warning("%s", text)
