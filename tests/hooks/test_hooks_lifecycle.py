"""The states of the leader script, as the manual draws them."""

import pytest

from zraft.hooks.deciding import lifecycle
from zraft.hooks.deciding.lifecycle import Cleared, Lifecycle, Observed, RunEnded, State, Stop
from zraft.hooks.restart_policy import Outcome

EVENTS = {
    "follows": Observed(0),
    "leads": Observed(0, 1),
    "lease": Observed(0, 1, has_lease=True),
    "unfit": Observed(5_000, 1, has_lease=True, may_start=False),
    "later": Observed(5_000, 1, has_lease=True),
    "follows-later": Observed(5_000),
    "next-term": Observed(0, 2, has_lease=True),
    "paused": Observed(0, is_paused=True),
    "stopping": Observed(0, is_stopping=True),
    "drained": Observed(0, 1, has_lease=True, may_restart=False),
    "paused-drained": Observed(0, is_paused=True, may_restart=False),
    "leads-stopping": Observed(0, 1, has_lease=True, is_stopping=True),
    "cleared": Cleared(),
    "stop": Stop(),
} | {outcome.name.lower(): RunEnded(0, outcome) for outcome in Outcome}


@pytest.mark.parametrize(
    ("events", "states"),
    [
        ("follows leads unfit", "STANDBY"),
        ("lease done ignored paused", "STANDBY SERVING"),
        ("lease follows lease", "STANDBY SERVING STANDBY"),
        ("lease next-term", "STANDBY SERVING STANDBY SERVING"),
        ("lease retry lease unfit", "STANDBY SERVING RETRYING"),
        ("lease retry later", "STANDBY SERVING RETRYING SERVING"),
        ("lease transfer follows next-term", "STANDBY SERVING FAILED BACKOFF"),
        ("lease transfer follows follows-later", "STANDBY SERVING FAILED BACKOFF STANDBY"),
        ("lease transfer later", "STANDBY SERVING FAILED SERVING"),
        ("lease transfer cleared lease", "STANDBY SERVING FAILED SERVING"),
        ("lease stopping next-term", "STANDBY SERVING STOPPED"),
        ("lease restart lease", "STANDBY SERVING RESTARTING SERVING"),
        ("lease restart paused", "STANDBY SERVING RESTARTING SERVING"),
        ("lease restart drained paused-drained leads-stopping", "STANDBY SERVING RESTARTING"),
        ("lease restart follows", "STANDBY SERVING RESTARTING STANDBY"),
        ("stop lease", "STOPPED"),
    ],
)
def test_transitions(events: str, states: str) -> None:
    life, seen = Lifecycle(), []
    for name in events.split():
        while life.advance(EVENTS[name]):
            seen.append(life.state.name)
    assert seen == states.split()


def test_docstring_draws_every_state() -> None:
    assert all(state.name in lifecycle.__doc__ for state in State)
