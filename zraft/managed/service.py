"""What ``zraft-managed`` needs of a service manager."""

from enum import Enum, auto
from typing import NamedTuple, Protocol


class ManagerError(Exception):
    """The manager does not answer, or refuses. The message says what to do."""


class Phase(Enum):
    """What a manager is doing with a service."""

    UP = auto()
    CHANGING = auto()
    """It starts, stops or restarts the service."""
    DOWN = auto()
    """The service does not run, and the manager will not start it."""


class State(NamedTuple):
    """What a manager says of a service. A service that it does not know is down."""

    phase: Phase
    pid: int = 0
    """The main process; 0 if there is none."""
    start: str = ""
    """Differs for each start of the service; empty if it is not known."""
    result: str = ""
    """How the service has ended, in the manager's words."""
    has_leftovers: bool = False
    """Whether processes of the service still run, although it is down."""

    @property
    def is_present(self) -> bool:
        """Whether a process of the service runs, or may start."""
        return self.phase is not Phase.DOWN or self.has_leftovers


class Service(Protocol):
    """One service of one manager. Each method may raise `ManagerError`."""

    def state(self) -> State:
        """Ask the manager."""

    def start(self) -> None:
        """Have the manager start the service, unless it runs."""

    def begin_stop(self) -> None:
        """Have the manager stop the service in its own way, and not start it again. This does not wait."""

    def kill(self, state: State) -> None:
        """Send SIGKILL to all processes of the service, after `begin_stop`."""

    def sweep(self) -> None:
        """Kill the processes that are known without the manager, which does not answer."""

    def fault(self) -> str:
        """Return why zraft must not run this service, with the fix; empty if it may. This changes nothing."""
