"""Warnings of values that do not come back the same, such as a record under `Any`, which becomes a dict."""

import mmap
from collections.abc import Mapping

PLACES_MAX = 3
FLATTENED = "has no type annotation for {}, so that comes back in plain types; name its class in a type annotation"
DOUBTED = (
    "holds {}, which a restart makes anew, so nodes may diverge; keep its state in a field, or use a plain property"
)


class FlatWarning:
    """The places at which one machine has met such values; `wording` has ``{}`` for them."""

    def __init__(self, wording: str = FLATTENED) -> None:
        self._wording = wording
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
        return places and self._wording.format(places)


def described(found: Mapping[str, type] | Mapping[str, str]) -> str:
    """Return the `Writer.flattened` or the `Writer.doubts` in words."""
    return ", ".join(
        f"the {getattr(found[path], '__name__', found[path])} in {path}" for path in list(found)[:PLACES_MAX]
    )
