"""The client keys that a restore or a recovery drops, with the commands that renew them."""

from zraft.admin.key_file import described, renewal_command
from zraft.config import Config
from zraft.machines.keys.commands import Key
from zraft.machines.kv.commands import printable


def print_renewals(config: Config, keys: list[Key]) -> None:
    """Print each key, and below it the command that renews it."""
    for key in keys:
        print(f"  {described(key)}")
        print(f"    {renewal_command(key, config) or 'its prefix has a zero byte, so use Client.keys.add in Python'}")


def renewals_as_json(config: Config, keys: list[Key]) -> list[dict[str, str | None]]:
    """Return the value of ``dropped_keys`` in ``--json``."""
    return [
        {
            "name": key.name,
            "role": key.role,
            "prefix": printable(key.prefix) or None,
            "command": renewal_command(key, config),
        }
        for key in keys
    ]
