"""The path by which a running ``cluster up`` of 0.17 imports `zraft.client.job.readywait`, after an upgrade."""

from zraft.client.job.readywait import await_run

__all__ = ["await_run"]
