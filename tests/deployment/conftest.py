"""The fixtures for listed nodes, and for those that are found by a name."""

from tests.discovery.conftest import name
from tests.node.conftest import place, rig

__all__ = ["name", "place", "rig"]
