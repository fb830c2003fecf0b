"""Tests a `Replicated` class without a cluster; see ``zraft help state-machines``. `node` is for the pytest plugin."""

from zraft.testing.inmemory import StateChanged, advance, machine

__all__ = ["StateChanged", "advance", "machine"]
