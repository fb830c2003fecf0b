"""The lock that prevents the hooks of two guards from running at once.

The lock belongs to an open file that the guard shares with its keepers. So it is held until all of them have exited.
"""

import fcntl

from zraft.system import file_lock


class HookLock:
    """An exclusive `flock` on the file at an absolute path. Raises OSError if it cannot be opened or created."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.fd = file_lock.open_file(path)
        self.held = False

    def take(self) -> bool:
        """Take the lock if it is free; return whether it is held."""
        self.held = self.held or file_lock.try_lock(self.fd)
        return self.held

    def release(self) -> None:
        """Release the lock for all processes that share the open file. Only correct when nothing runs or will run."""
        if self.held:
            fcntl.flock(self.fd, fcntl.LOCK_UN)
            self.held = False
