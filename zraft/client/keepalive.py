"""Alias of `transport.keepalive`: a released import path."""

from zraft.client.transport.keepalive import LeaseKeeper

__all__ = ["LeaseKeeper"]
