"""The warning that records of a class have become dicts, because they are held under `Any`."""

import mmap
from collections.abc import Mapping

PLACES_MAX = 3


class FlatWarning:
    """The places at which one machine has flattened records."""

    def __init__(self) -> None:
        self._in_state = mmap.mmap(-1, mmap.PAGESIZE)
        """Shared memory, since snapshots are written by forked children. A text up to the first zero."""
        self._in_calls: dict[str, None] = {}

    def note_state(self, places: str) -> None:
        """Note what the newest snapshot has flattened, as `described`."""
        data = places.encode()[: mmap.PAGESIZE - 1] + b"\0"
        self._in_state[: len(data)] = data

    def note_call(self, places: str) -> None:
        """Note what an argument, a result or an exception has flattened."""
        if len(self._in_calls) < PLACES_MAX:
            self._in_calls[places] = None

    @property
    def text(self) -> str:
        """What follows the name of the machine in its warning; empty if there is none."""
        in_state = self._in_state[: self._in_state.find(b"\0", 0)].decode(errors="replace")
        places = ", ".join(filter(None, [in_state, *self._in_calls]))
        return (
            places
            and f"has no type annotation for {places}, so that comes back in plain types; name its class in a type annotation"
        )


def described(flattened: Mapping[str, type]) -> str:
    """Return the `Writer.flattened` in words."""
    return ", ".join(f"the {kind.__name__} in {path}" for path, kind in list(flattened.items())[:PLACES_MAX])
