"""Alias of `resolver`: a released import path, which a pickled client of zraft 0.11 names."""

from zraft.discovery.resolver import Resolver as Surveyor
from zraft.discovery.resolver import resolver_at as surveyor_at

__all__ = ["Surveyor", "surveyor_at"]
