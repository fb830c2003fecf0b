"""What commands know of a node's unit of systemd, which ``zraft service unit`` prints."""

import math
import re

from zraft.cluster import floatingip
from zraft.config import Config
from zraft.config.job.definition import Job
from zraft.system.procfs import control_groups

_STOP_MARGIN_S = 10
_CAPABILITIES = f"\n# For the floating IP.\nAmbientCapabilities={' '.join(floatingip.CAPABILITIES)}\n"


def job_fields(config: Config) -> dict[str, object]:
    """Return the parts of a node's unit that depend on its job."""
    stopping_ms = config.election.timeout_upper_ms + config.hooks.stopping_ms + config.hooks.grace_ms
    return {
        "stop_s": math.ceil(stopping_ms / 1_000) + _STOP_MARGIN_S,
        "capabilities": _CAPABILITIES if Job.of(config.hooks).floating_ips is not None else "",
    }


def unit_of(pid: int) -> str:
    """Return the unit of a node on this host: ``zraft``, unless it was made with ``--name``."""
    found = re.search(r"/(zraft[^/\n]*)\.service$", control_groups(pid), re.MULTILINE)
    return found[1] if found else "zraft"
