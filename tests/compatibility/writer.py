"""The load on a cluster that is being upgraded."""

import threading
from pathlib import Path

from tests.support.awaiting import eventually
from tests.support.measuring import LOAD_PAUSE_S
from zraft import Client, errors


class Writer:
    """Writes numbered keys without a pause, and remembers those that were acknowledged; it also `tallies` them in a user's machine."""

    def __init__(self, config: Path | None, *, tallies: bool = False) -> None:
        self._tallies = tallies
        self.acknowledged = 0
        self._config = config
        self._ends = threading.Event()
        self._failure: BaseException | None = None
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def _write(self) -> None:
        try:
            with Client(self._config, timeout_s=30) as client:
                while not self._ends.wait(LOAD_PAUSE_S):
                    client.kv.put(f"written/{self.acknowledged}", b"%d" % self.acknowledged)
                    if self._tallies:
                        assert client.command("tally", b"written") == b"%d" % (self.acknowledged + 1)
                    self.acknowledged += 1
        except (errors.ZraftError, AssertionError) as error:
            self._failure = error

    def goes_on(self) -> None:
        """Wait until ten more writes are acknowledged."""
        wanted = self.acknowledged + 10
        eventually("writes go on", lambda: self.acknowledged >= wanted or self._failure is not None)
        assert self._failure is None, self._failure

    def finish(self) -> None:
        """Stop writing, and check that everything acknowledged is there."""
        self._ends.set()
        self._thread.join(40)
        assert self._failure is None, self._failure
        with Client(self._config, timeout_s=30) as client:
            found = {entry.key: entry.value for entry in client.kv.list("written/")}
        missing = [n for n in range(self.acknowledged) if found.get(b"written/%d" % n) != b"%d" % n]
        assert self.acknowledged > 0 and not missing
