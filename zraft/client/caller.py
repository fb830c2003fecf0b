"""Alias of `calls.caller`: a released import path."""

from zraft.client.calls.caller import Caller

__all__ = ["Caller"]
