"""The file in which a node keeps its `LastStop`. Without it, the node only knows less, so no error stops the node."""

import threading
from pathlib import Path

import msgspec
from loguru import logger

from zraft.files import replace_text
from zraft.raft.types import Term
from zraft.wire.last_stop import LastStop

NAME = "hooks.heard"
CLOSE_S_MAX = 2.0
"""How long a node that stops waits for the last write."""


def carry_over(old: Path, new: Path, term: Term) -> None:
    """Give the directory of a recovered node what it had heard by `term`, so that a failed stop still blocks."""
    file = StopFile(new)
    file.store(StopFile(old).read(term))
    file.close()


class StopFile:
    """Writes in threads of its own, so that neither the event loop nor the log waits for it."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / NAME
        self._wanted: LastStop | None = None
        self._lock = threading.Lock()
        self._writer: threading.Thread | None = None

    def read(self, term: Term) -> LastStop | None:
        """Return what the file has; None if nothing, or if it is of another cluster that was beyond this `term`."""
        try:
            stop = msgspec.json.decode(self._path.read_bytes(), type=LastStop)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, RecursionError, msgspec.MsgspecError) as error:
            logger.warning("ignoring {}, which has the result of the job's last stop: {}", self._path, error)
            return None
        return stop if stop.term <= term else None

    def store(self, stop: LastStop | None) -> None:
        """Begin to replace the file; None deletes it."""
        self._wanted = stop
        writer = threading.Thread(target=self._write, name="last stop", daemon=True)
        try:
            writer.start()
        except RuntimeError as error:
            self._warn(error)
        else:
            self._writer = writer

    def close(self) -> None:
        """Wait for the last write."""
        if self._writer is not None:
            self._writer.join(CLOSE_S_MAX)

    def _write(self) -> None:
        with self._lock:
            stop = self._wanted  # So the newest one is written last, in whatever order the threads run.
            try:
                if stop is None:
                    self._path.unlink(missing_ok=True)
                else:
                    replace_text(self._path, msgspec.json.encode(stop).decode(), 0o600)
            except OSError as error:
                self._warn(error)

    def _warn(self, error: Exception) -> None:
        logger.warning("cannot write {}, so a restart forgets how the job has stopped: {}", self._path, error)
