"""Tests a `Replicated` class without a cluster; see ``zraft help state-machines``.

`in_memory` runs the class in the test's own process. `node` runs a real node, for the pytest plugin.
"""

from zraft.testing.in_memory import StateChanged, advance, machine

__all__ = ["StateChanged", "advance", "machine"]
