"""Alias of `observe.elections`: a released import path."""

from zraft.client.observe.elections import Candidacy, Election

__all__ = ["Candidacy", "Election"]
