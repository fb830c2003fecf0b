"""Warnings about values that do not round-trip, such as a record under `Any`, which is flattened to a dict."""

import mmap
from collections.abc import Mapping

PLACES_MAX = 3
FLATTENED = "has no type annotation for {}, so that comes back in plain types; name its class in a type annotation"
"""The warning for records that were flattened; ``{}`` stands for their places."""
DOUBTED = (
    "holds {}, which a restart makes anew, so nodes may diverge; keep its state in a field, or use a plain property"
)
"""The warning for iterators, functions and caches."""
UNVALIDATED = "has taken {} without pydantic's validators, from a client before zraft 0.23; upgrade that client"


class FlatWarning:
    """Collects where a state machine has values that do not round-trip; `wording` has ``{}`` for these places."""

    def __init__(self, wording: str = FLATTENED) -> None:
        self._wording = wording
        self._in_state = mmap.mmap(-1, mmap.PAGESIZE)
        """The newest snapshot's findings, as NUL-terminated text; in shared memory, since a forked child writes it."""
        self._in_calls: dict[str, None] = {}
        """The first few findings in calls, as an ordered set."""

    def note_state(self, places: str) -> None:
        """Record which values of the newest snapshot do not round-trip; `places` comes from `described`."""
        data = places.encode()[: mmap.PAGESIZE - 1] + b"\0"
        self._in_state[: len(data)] = data

    def note_call(self, places: str) -> None:
        """Record that a value in an argument, a result or an exception does not round-trip."""
        if len(self._in_calls) < PLACES_MAX:
            self._in_calls[places] = None

    @property
    def text(self) -> str:
        """The warning, to be printed after the state machine's name; empty if there is none."""
        in_state = self._in_state[: self._in_state.find(b"\0", 0)].decode(errors="replace")
        places = ", ".join(each for each in (in_state, *self._in_calls) if each)
        return self._wording.format(places) if places else ""


def described(found: Mapping[str, type] | Mapping[str, str]) -> str:
    """Format the first entries of `Writer.flattened` or `Writer.doubts` for a warning, as "the TYPE in PATH".

    `found` has, by the path of a value, its class or a word such as "iterator".
    """
    return ", ".join(
        f"the {getattr(found[path], '__name__', found[path])} in {path}" for path in list(found)[:PLACES_MAX]
    )
