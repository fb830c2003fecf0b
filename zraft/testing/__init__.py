"""Tests a `Replicated` class without a cluster; see ``zraft help state-machines``.

`inmemory` runs the class in the test's own process. `node` runs a real node, for the pytest plugin.
"""

from zraft.testing.inmemory import StateChanged, advance, machine

__all__ = ["StateChanged", "advance", "machine"]
