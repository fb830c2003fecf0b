"""The machine with which the pytest plugin gives each test fresh classes. Only the node of that plugin mounts it."""

from collections.abc import Iterable, Iterator

from zraft.machines.machine import Applied, StateMachine

MACHINE = "zraft/reset"


class Reset:
    """Each command puts some machines back into their initial state."""

    def __init__(self, machines: Iterable[StateMachine]) -> None:
        self._machines = list(machines)

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Empty the machines."""
        for machine in self._machines:
            machine.restore(())
        return b""

    def query(self, query: bytes) -> bytes:
        """Return nothing, since it has no state."""
        return b""

    def snapshot(self) -> Iterator[bytes]:
        """Return no chunk."""
        return iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Do nothing."""
