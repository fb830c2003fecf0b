"""Tells systemd that the node is ready, or stops (sd_notify(3)).

Hooks do not inherit ``NOTIFY_SOCKET``: see `hooks.programs`.
"""

import os
import socket

from loguru import logger

VARIABLE = "NOTIFY_SOCKET"
READY = "READY=1"
STOPPING = "STOPPING=1"
HUNG_AFTER_MS = 60_000
"""After a silence of this length, the guard kills a node that systemd runs."""
_STOP_MARGIN_MS = 10_000
_SEND_S = 0.2
"""The timeout for sending a notification to systemd, whose socket may be full."""


def runs_this_process() -> bool:
    """Return whether systemd has started this process, and so starts another one when it is killed."""
    return bool(os.environ.get(VARIABLE)) or os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())


def notify(state: str) -> None:
    """Send `state`, if a service manager has started this process. The node goes on if that fails."""
    address = os.environ.get(VARIABLE)
    if not address:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.settimeout(_SEND_S)
            manager.sendto(state.encode(), f"\0{address[1:]}" if address.startswith("@") else address)
    except OSError as error:
        logger.warning("cannot send {} to the service manager at {}: {}", state, address, error.strerror or error)


def extend_stop_timeout(needed_ms: float) -> None:
    """Report that the node is stopping, and how long that may take. Its unit may be older than its stop grace."""
    notify(f"{STOPPING}\nEXTEND_TIMEOUT_USEC={round((needed_ms + _STOP_MARGIN_MS) * 1_000)}")
