"""What ``zraft cluster up --fresh`` drops besides the data, since it also replaces the configuration."""

from pathlib import Path

from zraft.config.environment import read_text
from zraft.config.loading import load_file_alone
from zraft.config.yaml_reader import read
from zraft.errors import ConfigError

_NAMES = {
    "hooks.leader": "the job",
    "hooks.follower": "the follower hook",
    "hooks.check": "the health check",
}


def losses(file: Path, new_text: str) -> list[str]:
    """Return what `file` has and `new_text` lacks, as parts of a sentence."""
    try:
        old_text = read_text(file, "the configuration")
        old = load_file_alone(str(file), old_text)
    except ConfigError:  # That may be why the user starts over.
        return [f"all settings of {file.name}"]
    new = load_file_alone(str(file), new_text)
    dropped = _missing_keys(read(old_text).value, read(new_text).value)
    found = [_NAMES.get(key, key) for key in dropped]
    if any(node.http for node in old.nodes) and not any(node.http for node in new.nodes):
        found.append("the gateways (--http)")
    if len(new.nodes) < len(old.nodes):
        found.append(f"{len(old.nodes) - len(new.nodes)} of the {len(old.nodes)} nodes")
    return found


def _missing_keys(old: object, new: object, prefix: str = "") -> list[str]:
    """Return the dotted keys that only the map `old` has. Of a missing section, each option is named."""
    if not isinstance(old, dict):
        return []
    kept = new if isinstance(new, dict) else {}
    found = []
    for key, value in old.items():
        # Without a prefix, the key is a section. Its options are named even if the whole section is missing.
        if key in kept or not prefix:
            found += _missing_keys(value, kept.get(key), f"{prefix}{key}.")
        else:
            found.append(f"{prefix}{key}")
    return found
