"""Alias of `calls.future`: a released import path."""

from zraft.client.calls.future import QuickFuture, Wakeup

__all__ = ["QuickFuture", "Wakeup"]
