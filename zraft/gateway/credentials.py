"""Loads the files of TLS and of the users, and reloads them when they change and at SIGHUP.

If a file is bad, its previous content stays in effect.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from pathlib import Path

from loguru import logger

from zraft.config import Config
from zraft.errors import ConfigError
from zraft.gateway.logins import Logins
from zraft.gateway.settings import Settings
from zraft.gateway.tls import Tls
from zraft.gateway.users import read_users
from zraft.named_files import is_special

LOOK_S = 1.0
"""How often the files are checked. A change counts once it has lasted so long, since a file may be half written."""


class Credentials:
    """The certificates and users of one gateway; raises `ConfigError` if a file is bad at the start."""

    def __init__(self, settings: Settings, config: Config) -> None:
        self._files: list[_Files] = []
        self.tls: Tls | None = None
        tls_paths = [each for each in (settings.certificate, settings.key, settings.client_ca) if each is not None]
        if tls_paths:
            # Each `_Files` is created before its files are first read, so that it misses no change.
            self._files.append(_Files("certificates", tls_paths, lambda: tls.load_again()))  # noqa: PLW0108 - set next
            tls = self.tls = Tls(settings)
        if (users := settings.users) is not None:
            self._files.append(_Files("users", [users], lambda: self.logins.replace(read_users(users))))
        self.logins = Logins.of(settings, config)

    @property
    def has_files(self) -> bool:
        """Whether there is anything to read again."""
        return bool(self._files)

    def follow(self) -> None:
        """Check the files for changes now, and then every `LOOK_S` while the event loop runs."""
        if self._files:
            asyncio.get_running_loop().call_later(LOOK_S, self.follow)
        for files in self._files:
            files.look()
        if self.tls is not None:
            self.tls.warn_of_ends()

    def read_again(self) -> None:
        """Read all files now."""
        for files in self._files:
            files.read()


class _Files:
    """Files that are reloaded together. Create this before they are first read, so that it misses no change.

    The log calls them `what`. `load` applies them; it raises `ConfigError`, and changes nothing, if one is bad.
    """

    def __init__(self, what: str, paths: Sequence[Path], load: Callable[[], None]) -> None:
        self._what = what
        self._paths = paths
        self._load = load
        self._has_special_file = any(map(is_special, paths))
        """Whether one of the files is a pipe or a device, which can be read only once."""
        self._state_when_read = self._last_state = [*map(_state, paths)]

    def look(self) -> None:
        """Reload the files if they have changed since they were read, but not since the previous check."""
        before = self._last_state
        self._last_state = [*map(_state, self._paths)]
        has_changed = self._state_when_read != self._last_state
        has_settled = self._last_state == before
        if has_changed and has_settled and not self._has_special_file:
            self.read()

    def read(self) -> None:
        """Read them, and log the outcome."""
        self._state_when_read = self._last_state = [*map(_state, self._paths)]
        if self._has_special_file or any(map(is_special, self._paths)):
            logger.warning("keeps the old {}: a pipe or a device can be read only once; name a file", self._what)
            return
        try:
            self._load()
        except ConfigError as error:
            logger.warning("keeps the old {}: {}", self._what, "; ".join(str(error).splitlines()))
        else:
            logger.info("has read the {} again: {}", self._what, ", ".join(map(str, self._paths)))


def _state(path: Path) -> tuple[int, ...] | None:
    """Return a value that changes when the file does, or when a symbolic link points to another file."""
    try:
        found = os.stat(path)
    except OSError:  # Reading it tells why.
        return None
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
