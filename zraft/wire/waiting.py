"""The one place where a client waits for sockets and descriptors.

gevent and eventlet run the threads of a program as greenlets, all of which stand still while ZeroMQ waits. Both replace
the waiting functions of the standard library. So under them ZeroMQ is only asked what is ready, and `selectors` waits.
"""

import math
import select
import selectors
import time
from collections.abc import Iterable
from types import BuiltinFunctionType

import zmq

from zraft.system.clock import monotonic
from zraft.system.host import halt_unless, this_process

IN = int(zmq.POLLIN)
"""The flag for reading. It is a plain number, since combining the flags of an enumeration takes microseconds."""
OUT = int(zmq.POLLOUT)
"""The flag for writing."""
Source = zmq.Socket[bytes] | int
"""A socket, or a descriptor."""


def wait(sources: list[tuple[Source, int]], timeout_s: float | None) -> dict[Source, int]:
    """Wait until a source is ready for one of its flags; return the ready sources with their flags."""
    # Has gevent or eventlet replaced `select`? This is checked each time, since gunicorn patches after the import.
    if type(select.select) is not BuiltinFunctionType:
        return _wait_in_selector(sources, timeout_s)
    try:
        timeout_ms = -1 if timeout_s is None else max(0, math.ceil(timeout_s * 1_000))  # -1 waits for ever.
        return dict(zmq.zmq_poll(sources, timeout_ms))
    except OverflowError:  # pyzmq keeps `time.monotonic` in 32 bits, and freezegun may set that beyond the year 2038.
        return _wait_in_selector(sources, timeout_s)


def readable(sources: Iterable[Source], timeout_s: float | None) -> dict[Source, int]:
    """Do the same as `wait`, for something to read."""
    return wait([(source, IN) for source in sources], timeout_s)


def _wait_in_selector(sources: list[tuple[Source, int]], timeout_s: float | None) -> dict[Source, int]:
    """Do the same as `wait`, but block only in `selectors`."""
    process = this_process()
    until = math.inf if timeout_s is None else monotonic() + timeout_s
    time.sleep(0)  # A loop that always has work must let other greenlets run too.
    while True:
        halt_unless(process)  # A fork copies greenlets, and the child's copy must not use the parent's sockets.
        # The descriptor of a socket only says that its state may have changed since it was last asked.
        ready = _ready_now(sources)
        if ready or (left_s := until - monotonic()) <= 0:
            return ready
        _select(sources, None if left_s == math.inf else left_s)


def _ready_now(sources: list[tuple[Source, int]]) -> dict[Source, int]:
    """Return the sources that are ready, without waiting."""
    try:
        return dict(zmq.zmq_poll(sources, 0))
    except OverflowError:  # As in `wait`.
        descriptors = _select(sources, 0)
    ready: dict[Source, int] = {}
    for source, wanted in sources:
        if isinstance(source, int):
            flags = wanted if source in descriptors else 0
        else:
            flags = wanted & int(source.get(zmq.EVENTS))
        if flags:
            ready[source] = flags
    return ready


def _select(sources: list[tuple[Source, int]], timeout_s: float | None) -> set[int]:
    """Wait on the descriptors of the sources, and return those that are ready."""
    with selectors.DefaultSelector() as selector:
        for source, flags in sources:
            writes = isinstance(source, int) and flags == OUT
            selector.register(source, selectors.EVENT_WRITE if writes else selectors.EVENT_READ)
        return {key.fd for key, _ in selector.select(timeout_s)}
