"""Alias of `observe.elections`: a released import path."""

from zraft.client.observe.elections import Candidacy, ElectionRecord

Election = ElectionRecord
__all__ = ["Candidacy", "Election"]
