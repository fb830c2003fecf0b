"""Decodes the data of events. All other code reads the structs of `zraft.wire.event_types`.

A reader decodes each event once, when it arrives, and then matches on the type of the body::

    for event, body in decoded(events):
        match body:
            case HookEvent(event="leader", state=HookState.STARTED):
                ...

Unknown keys are ignored. An event of an unknown kind, or with invalid data, has no body, and displays skip it. Code
that tracks pending cleanups must not; see `zraft.hooks.deciding.previousruns`.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypeVar

import msgspec

from zraft.wire.decoding import convert
from zraft.wire.event_types import TYPES, Body, HookEvent
from zraft.wire.events import Event

Wanted = TypeVar("Wanted")


class Decoded(NamedTuple):
    """An event with its body."""

    event: Event
    body: Body

    @property
    def happened_ms(self) -> int:
        """When the event happened. What a script does while its node is down or frozen is published later."""
        return happened_ms(self.event, self.body)


def data_as(event: Event, struct: type[Wanted]) -> Wanted | None:
    """Return the data of an event as this struct; None if it does not fit."""
    try:
        return convert(event.data, struct)
    except msgspec.ValidationError:
        return None


def body_of(event: Event) -> Body | None:
    """Return the typed data of an event; None for an unknown kind or invalid data."""
    struct = TYPES.get(event.kind)
    return None if struct is None else data_as(event, struct)


def decoded(events: Iterable[Event]) -> Iterator[Decoded]:
    """Yield the events that have a body, in their order."""
    for event in events:
        if (body := body_of(event)) is not None:
            yield Decoded(event, body)


def happened_ms(event: Event, body: object) -> int:
    """Return when an event with this body happened, in milliseconds since 1970."""
    if isinstance(body, HookEvent):
        return body.late_ms or body.at_ms or event.wall_ms
    return event.wall_ms
