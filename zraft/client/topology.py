"""Alias of `transport.topology`: a released import path."""

from zraft.client.transport.topology import Topology

__all__ = ["Topology"]
