"""Completes the data of events, so that a test names only the keys that matter to it."""

from typing import Any

import msgspec

from zraft.wire.requests import Status

_STATUS = Status("n1", "", None, 0, None, None, 1, 0, 0, 0, 0, True, 0.0, 0)
_REQUIRED: dict[str, dict[str, Any]] = {
    "role": {"role": "follower", "term": 1, "leader": None, "reason": "", "prev_role": None},
    "status": msgspec.to_builtins(_STATUS),
    "entry": {"index": 1, "term": 1, "kind": "command", "text": ""},
    "log": {"level": "INFO", "message": ""},
    "hook": {"hook": "", "seq": 0, "event": "leader", "term": 1, "state": "started"},
    "vote": {"what": "requested", "pre": False, "term": 1},
    "candidacy": {
        "term": 1,
        "outcome": "won",
        "votes_for": [],
        "votes_against": [],
        "expected": [],
        "cause": "timeout",
        "duration_ms": 0,
    },
    "membership": {"index": 1, "term": 1, "voters": [], "outgoing": [], "learners": [], "registered": []},
    "transfer": {"done": True},
    "data_lost": {"node": "n1"},
    "difference": {"what": "found", "machine": "", "text": "", "standing": []},
    "heartbeat": {"what": "sent", "peer": "n2", "round": 1},
    "rejected": {"socket": "peer", "count": 1, "reason": ""},
    "fault": {"lost_to": [], "deaf_to": []},
    "started": {"version": "0", "pid": 1, "entries": 0},
    "stopping": {"reason": ""},
    "process": {"what": "started"},
    "job": {"what": "started"},
}


def whole(kind: str, data: dict[str, Any]) -> dict[str, Any]:
    """Return the data of an event of this kind, with a plain value for each required key that it lacks."""
    return _REQUIRED.get(kind, {}) | data
