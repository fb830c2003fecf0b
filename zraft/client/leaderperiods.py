"""Alias of `observe.leaderperiods`: a released import path."""

from zraft.client.observe.leaderperiods import LeaderPeriod

__all__ = ["LeaderPeriod"]
