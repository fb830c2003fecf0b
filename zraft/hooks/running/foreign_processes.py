"""Detects processes of hooks that have changed their user, as with sudo, so that the guard cannot kill them."""

from collections.abc import Callable

from zraft.system import family, procfs
from zraft.text import one_line

PROCESSES_MAX = 32
"""The most processes that one scan inspects. The scan blocks the node's event loop."""
THREADS_MAX = 4
"""The most threads of each process whose children a scan lists."""
EVERY_MS = 2_500
"""How often to scan for unkillable processes while none is found."""


class ForeignProcessWatch:
    """Warns in advance of a hook's process that the guard has no permission to kill.

    `guard` is the guard's process id; its descendants are the hooks. `log` is called once for each such process.
    """

    def __init__(self, guard: int, log: Callable[[str], None]) -> None:
        self.warning = ""
        """The warning for `zraft status`; empty if all processes can be ended."""
        self._guard = guard
        self._log = log
        self._found: int | None = None
        """The process that the last search found."""
        self._looks_at = 0.0

    def look_if_due(self, now_ms: float) -> None:
        """Scan for unkillable processes every `EVERY_MS`, or each time while one exists. Call about once a second."""
        if self._found is not None or now_ms >= self._looks_at:
            self._looks_at = now_ms + EVERY_MS
            self.look()

    def look(self) -> None:
        """Scan for an unkillable process; warn if two scans in a row find it. A short ``sudo`` does no harm."""
        before = self._found
        self._found = self._search()
        if self._found is None or self._found != before:
            self.warning = ""
        elif not self.warning:
            self.warning = (
                f"this node may not end {describe_process(self._found)}, which a hook has started. It blocks a"
                " handover, and after a partition the job may run twice; run zraft as root, and give the hook its user"
                " with the option user"
            )
            self._log(self.warning)

    def _search(self) -> int | None:
        """Return a descendant of the guard that this user may not signal, and that is no zombie; else None."""
        found = [self._guard]
        for pid in found:  # The list grows during the loop.
            if not family.may_signal(pid) and not procfs.status_fields(pid).get("State", "").startswith("Z"):
                return pid
            found += procfs.listed_children(pid, THREADS_MAX)[: PROCESSES_MAX - len(found)]
        return None


def describe_process(pid: int) -> str:
    """Describe a process for messages, with its program and its user unless ``/proc`` hides them."""
    fields = procfs.status_fields(pid)
    if not fields:
        return f"process {pid}"
    uid = fields["Uid"].split()[1]  # The effective user id, which follows the real one.
    return f"process {pid} ({one_line(fields['Name'])}, user {'root' if uid == '0' else uid})"
