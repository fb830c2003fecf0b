"""Alias of `watching.watcher`: a released import path."""

from zraft.client.watching.watcher import Watcher

__all__ = ["Watcher"]
