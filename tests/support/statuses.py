"""The status of a node, made up."""

from zraft.wire.requests import Status


def status(node: str, role: str, term: int, leader: str | None, commit: int = 1) -> Status:
    return Status(node, "ipc://x", role, term, leader, None, commit, commit, commit, 0, 500, True, 1.0, 1)
