"""Alias of `transport.connection`: a released import path."""

from zraft.client.transport.connection import Connection

__all__ = ["Connection"]
