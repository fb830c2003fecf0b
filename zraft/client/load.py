"""Alias of `admin.load`: a released import path."""

from zraft.client.admin.load import Load, Speed, median

__all__ = ["Load", "Speed", "median"]
