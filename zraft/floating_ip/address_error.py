"""The error for a floating IP that this host cannot have as it is written."""

from zraft.errors import ConfigError


class AddressError(ConfigError):
    """A mistake with advice for a command's user. A node's status shows only the `problem`."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(f"{problem}; {advice}")
        self.problem = problem
