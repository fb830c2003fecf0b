"""Statuses and events without what the job, the hooks and the health check have printed, which may hold secrets."""

import msgspec
from msgspec.structs import replace

from zraft.wire.event_reading import data_as
from zraft.wire.events import CHECK_OUTPUT, Event
from zraft.wire.requests import Status

CHECK_PRINTED = "its health check has printed"
"""How the warning with the last line of a health check begins. Nodes of all versions send this, so never reword it."""
_OUTPUT_KEYS = frozenset(("line", "output", CHECK_OUTPUT))
"""The keys in the data of an event that quote a hook."""


def status_without_output(status: Status) -> Status:
    """Return a status without the last lines of the job, of the follower hook, and of the health check."""
    run = None if status.script is None else replace(status.script, output="")
    warnings = [each for each in status.warnings if not each.startswith(CHECK_PRINTED)]
    return replace(status, script=run, follower_output="", warnings=warnings)


def event_without_output(event: Event) -> Event:
    """Return an event that quotes no hook. A `log` event loses its whole message, since the log has their lines."""
    if event.kind == "log":
        return replace(event, data=event.data | {"message": ""})
    if event.kind == "status":
        status = data_as(event, Status)
        return replace(event, data={} if status is None else msgspec.to_builtins(status_without_output(status)))
    return replace(event, data={key: each for key, each in event.data.items() if key not in _OUTPUT_KEYS})
