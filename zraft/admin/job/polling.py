"""Asks the nodes for their statuses again and again, since no event tells that a run is ready or a hook is due."""

import time
from collections.abc import Callable

from zraft.client.observe.ready_wait import POLL_S, Statuses
from zraft.client.transport.status import ask_all
from zraft.config import Config


def poll[Result](config: Config, take: Callable[[Config, Statuses], Result | None]) -> Result:
    """Pass each result of `ask_all` to `take`, until that returns something other than None; return that."""
    while True:
        config, statuses = ask_all(config)
        if (result := take(config, statuses)) is not None:
            return result
        time.sleep(POLL_S)
