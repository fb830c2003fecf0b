"""The parts of a node's systemd unit that depend on the job, and the name of a running node's unit.

``zraft service unit`` prints the unit, and ``zraft job set`` checks whether a change needs a new one.
"""

import math
import re

from zraft.cluster import floating_ip
from zraft.config import Config
from zraft.config.job.definition import Job
from zraft.job import bundled
from zraft.system.procfs import control_groups

_STOP_MARGIN_S = 10
_CAPABILITIES = f"\n# For the floating IP.\nAmbientCapabilities={' '.join(floating_ip.CAPABILITIES)}\n"
# Debian says supervisor.service, and Red Hat supervisord.service. dbus-broker has the alias dbus.service.
_STOP_ORDER = """
# At a reboot, systemd stops zraft before these units, so that the follower or stop hook can still use them. This starts
# none of them. Add anything else that the hook needs with "systemctl edit", as another After= under [Unit].
# Remove a name here if the hook itself stops that unit with systemctl, or the stop hangs. Also remove a unit that is
# ordered after zraft, or systemd may drop zraft's start at boot. See: zraft help systemd
After={}
"""
_MANAGERS = ("docker.service", "supervisor.service", "supervisord.service", "dbus.service", "polkit.service")


def job_fields(config: Config) -> dict[str, object]:
    """Return the parts of a node's unit that depend on its job.

    They fill the placeholders of the unit's text. The stop timeout allows for an election, for the hooks that run at a
    shutdown, and for one more grace period. The stop order matters only if the user has a follower or stop hook.
    """
    stopping_ms = config.election.timeout_upper_ms + config.hooks.stopping_ms + config.hooks.grace_ms
    job = Job.of(config.hooks)
    has_own_cleanup = bundled.is_own(job.follower) or bundled.is_own(job.stop)
    # After the managed unit, zraft's stop and that of the unit would wait for each other.
    managers = [
        unit for unit in _MANAGERS if job.managed not in (f"systemd:{unit}", f"systemd:{unit.removesuffix('.service')}")
    ]
    return {
        "stop_s": math.ceil(stopping_ms / 1_000) + _STOP_MARGIN_S,
        "capabilities": _CAPABILITIES if job.floating_ips is not None else "",
        "stop_order": _STOP_ORDER.format(" ".join(managers)) if has_own_cleanup else "",
    }


def unit_of(pid: int) -> str:
    """Return the unit of a node on this host: ``zraft``, unless it was made with ``--name``."""
    found = re.search(r"/(zraft[^/\n]*)\.service$", control_groups(pid), re.MULTILINE)
    return found[1] if found else "zraft"
