"""A ZeroMQ context for tests that do not close each of their sockets."""

from typing import Any

import zmq


class KeepingContext(zmq.Context[zmq.Socket[bytes]]):
    """A context that keeps its sockets until `destroy` closes them. The usual one lets them be collected, with a warning."""

    _made: list[zmq.Socket[bytes]]

    def __init__(self) -> None:
        super().__init__()
        self._made = []

    def socket(self, *arguments: Any, **options: Any) -> zmq.Socket[bytes]:
        self._made.append(super().socket(*arguments, **options))
        return self._made[-1]
