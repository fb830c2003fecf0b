"""The size of tests that measure, and their figures."""

import os

SOAK = os.environ.get("ZRAFT_SOAK") == "1"
"""Whether tests run at full size, instead of the size for continuous integration."""
LIMIT_S = 1_200 if SOAK else 240
"""Time limit of one test."""

LOAD_PAUSE_S = 0 if SOAK else 0.02
"""The pause between two writes of a background load. Without it, the load takes a core from the other tests."""


def size[Size](ci: Size, full: Size) -> Size:
    """Return the size for this run."""
    return full if SOAK else ci


def figures(promise: str, text: str) -> None:
    """Print a line with measurements; pytest shows it with ``-s``."""
    print(f"\n[{promise}] {text}", flush=True)


def median(values: list[float]) -> float:
    """Return the median."""
    return sorted(values)[len(values) // 2]


def percentile(values: list[float], part: int) -> float:
    """Return the value that `part` percent of all do not exceed."""
    return sorted(values)[max(0, -(-len(values) * part // 100) - 1)]
