"""Alias of `observe.eventlog`: a released import path."""

from zraft.client.observe.eventlog import Past, Records

__all__ = ["Past", "Records"]
