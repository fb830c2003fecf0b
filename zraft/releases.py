"""The version of zraft, and the rule for upgrades: a node serves beside nodes of the previous release, no older."""

VERSION = "0.23.0"
PREVIOUS = "0.22"
"""The oldest release whose nodes may run beside this one's. The data of every release still opens."""
FULL_STOP = "stop all nodes, upgrade them, and start them again; see zraft help upgrading"
"""How to upgrade from an older release."""


def is_old_release(version: str) -> bool:
    """Return whether a version, such as ``0.20.0``, is older than `PREVIOUS`; False if it is unknown."""
    return bool(version) and _numbers(version) < _numbers(PREVIOUS)


def _numbers(version: str) -> list[int]:
    """Return the numbers of a version. A peer has sent it, so it may be any text."""
    return [int(each) for each in version[:20].split(".") if each.isdecimal()]
