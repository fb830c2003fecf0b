"""The words for a slow disk and a lack of CPU, alike in the status, the events and the log."""

SLOW_SYNC_MS = 500
"""A sync of this duration is slow. A disk that is merely busy stays below it."""


def describe_slowness(sync_ms: float, starved_ms: float) -> str:
    """Return what slows a node, in words that follow its name; empty if nothing does."""
    found = [f"was starved of CPU for {starved_ms / 1_000:.1f} s"] if starved_ms else []
    if sync_ms >= SLOW_SYNC_MS:
        found.append(f"has slow disk syncs of {sync_ms / 1_000:.1f} s")
    return " and ".join(found)
