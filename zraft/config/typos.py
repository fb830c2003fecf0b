"""Which unknown options a command may ignore if it only reaches or stops running nodes.

An ignored option leaves its default in effect. For a few options, the command would then reach another cluster, or send
its request in plain text.
"""

from zraft.config.environment import closest
from zraft.config.schema import OPTIONS, SECTIONS

_CONNECTION_SECTIONS = ("nodes", "cluster", "security", "discovery")
_CONNECTION_OPTIONS = (
    "cluster.id",
    "cluster.name",
    "discovery.dns",
    "discovery.port",
    "membership.file",
    "security.cluster_keys",
    "security.key",
    "security.secret_file",
    "supervisor.control",
)
_CONNECTION_NAMES = {*_CONNECTION_SECTIONS, *(key.partition(".")[2] for key in _CONNECTION_OPTIONS)}


def may_affect_connection(key: str, value: object) -> bool:
    """Return whether an unknown ``section`` or ``section.name`` may choose the cluster, or how it is reached."""
    key = key.lower()
    section, _, name = key.partition(".")
    if is_misplaced(name or section):
        return True
    if name:
        meant = closest(key, OPTIONS)
        return meant in _CONNECTION_OPTIONS if meant else section in _CONNECTION_SECTIONS
    if closest(section, (*SECTIONS, "nodes", "machines")) in _CONNECTION_SECTIONS:
        return True
    return isinstance(value, dict) and any(may_affect_connection(f"{key}.{each}", None) for each in value)


def is_misplaced(name: str) -> bool:
    """Return whether an unknown key names a section or option for the connection, as after a wrong indentation."""
    return name in _CONNECTION_NAMES or "secret" in name
