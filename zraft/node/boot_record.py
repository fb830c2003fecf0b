"""Tells a node which of its script leases ran before the kernel's last boot, and so have left no service.

At its first start after a boot, the node records the boot's id with its term. It resumes no lease after a restart, and
never leads that term again. So its leases up to that term are of earlier boots, also at its later starts.
"""

from pathlib import Path

import msgspec
from loguru import logger

from zraft.files import replace_text
from zraft.raft.types import Term
from zraft.system.procfs import boot_id

NAME = "hooks.boot"


class _Record(msgspec.Struct):
    boot_id: str
    rebooted_term: Term


def rebooted_term(directory: Path, term: Term, *, is_needed: bool) -> Term:
    """Return the newest term that is known to be from before the last boot; 0 if none is.

    `term` is the node's term at its start. Unless the answer `is_needed` after a power failure, nothing is synced.
    """
    boot = boot_id()
    path = directory / NAME
    known = _read(path)
    if not boot:
        return 0
    if known is not None and known.boot_id == boot and not is_needed:
        return known.rebooted_term
    if known is None or known.boot_id != boot:
        known = _Record(boot, 0 if known is None else term)
    text = msgspec.json.encode(known).decode()
    try:
        if is_needed:
            replace_text(path, text, 0o600)
        else:
            path.touch(0o600)
            path.write_text(text)
    except OSError as error:
        # The old record would make the next start take this boot's leases for earlier ones.
        logger.warning("{} cannot be written, so a reboot ends no wait for this node: {}", path, error)
        path.unlink(missing_ok=True)
    return known.rebooted_term


def _read(path: Path) -> _Record | None:
    """Return the record; None if there is none, or a power failure has cut it off."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Record)
    except OSError, msgspec.MsgspecError:
        return None
