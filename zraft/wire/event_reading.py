"""Decodes the data of events. All other code reads the structs of `zraft.wire.event_types`.

A reader decodes each event once, when it arrives, and then matches on the type of the body::

    for event, body in decoded(events):
        match body:
            case HookEvent(event="leader", state=HookState.STARTED):
                ...

Unknown keys are ignored. An event of an unknown kind, or with invalid data, has no body, and displays skip it. Code
that tracks pending cleanups must not; see `zraft.hooks.deciding.previous_runs`.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from zraft.wire.decoding import convert
from zraft.wire.event_types import TYPES, Body, HookEvent, HookState, ViolationEvent
from zraft.wire.events import RECORDED, Event


class Decoded(NamedTuple):
    """An event with its body."""

    event: Event
    body: Body | ViolationEvent

    @property
    def happened_ms(self) -> int:
        """When the event happened. What a hook does while its node is down or frozen is published later."""
        return happened_ms(self.event, self.body)


def data_as[Wanted](event: Event, struct: type[Wanted]) -> Wanted | None:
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


def in_order_of_time(events: Iterable[Event]) -> list[Event]:
    """Return the events, with each late one moved to the time at which it has happened.

    The others keep their order, also if a clock was set back between them.
    """
    return [event for event, _ in decoded_in_order(events)]


def decoded_in_order(events: Iterable[Event]) -> list[tuple[Event, Body | None]]:
    """Return all events `in_order_of_time`, each with its body if it has one."""
    ordered: list[tuple[Event, Body | None]] = []
    for event in events:
        body = body_of(event)
        position = len(ordered)
        at_ms = happened_ms(event, body)
        # Move a late event back past those that happened after it, but before it was published. An event with a later
        # time than that shows that the clock was set back, so it is not passed.
        while position and at_ms < happened_ms(*ordered[position - 1]) <= event.wall_ms:
            position -= 1
        ordered.insert(position, (event, body))
    return ordered


def is_output(body: object) -> bool:
    """Return whether a body is a line of a hook's output."""
    return isinstance(body, HookEvent) and body.state == HookState.OUTPUT


def is_recorded(event: Event) -> bool:
    """Return whether the event belongs in the event file. The output of hooks does not, because the log has it."""
    return event.kind in RECORDED and not (event.kind == "hook" and is_output(body_of(event)))
