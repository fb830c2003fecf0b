"""Alias of `calls.call`: a released import path."""

from zraft.client.calls.call import Call, NextQuery
from zraft.client.transport.session import ClientSession

__all__ = ["Call", "ClientSession", "NextQuery"]
