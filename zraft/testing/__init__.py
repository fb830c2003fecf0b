"""Tests a `Replicated` class without a cluster; see ``zraft help state-machines``."""

from zraft.testing.inmemory import StateChanged, advance, machine

__all__ = ["StateChanged", "advance", "machine"]
