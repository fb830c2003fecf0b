"""Recognizes addresses that are written as for other clients, and says how to write them for `Client`.

Users also pass secret keys by mistake. So an error message never repeats an argument that may contain one.
"""

import os
import re
from collections.abc import Iterable

from zraft.config import Config
from zraft.errors import ConfigError
from zraft.keys import is_secret

_HOST_AND_PORT = r"(?:https?://)?((?:[\w.-]+|\[[\w:.%]+\]):\d+)/?"
_KEY_LENGTH_MIN = 40
"""The length of a key in its shortest form, Z85."""


def check_config(config: object) -> None:
    """Raise `ConfigError` if the first argument of a client is neither a configuration nor its path."""
    if config is None or isinstance(config, Config):
        return
    if isinstance(config, os.PathLike) and (os.path.exists(config) or not has_key(os.fsdecode(config))):
        return
    if isinstance(config, str):
        is_address = ":" in config and all(re.fullmatch(_HOST_AND_PORT, each.strip()) for each in config.split(","))
        looks_like_path = not (is_address or has_key(config))
        if looks_like_path or os.path.exists(config):
            return
    raise ConfigError(f"{_shown(config)} is neither a configuration nor its path; {_advice(_listed(config))}")


def checked_endpoints(endpoints: object) -> list[str]:
    """Return the argument `endpoints` as a list; raise `ConfigError` if it has a pair or a bare host and port."""
    given = _listed(endpoints)
    plausible = [each for each in given if isinstance(each, str) and not re.fullmatch(_HOST_AND_PORT, each)]
    if len(plausible) < len(given) or any(has_key(each) and "://" not in each for each in plausible):
        raise ConfigError(f"not endpoints (tcp://host:port or ipc://path): {_shown(given)}; {_advice(given)}")
    return plausible


def has_key(text: str) -> bool:
    """Return whether a text seems to contain a key, so that no message may show it."""
    return any(map(is_secret, re.findall(r"[A-Za-z0-9+/]+=?", text)))


def _shown(value: object) -> str:
    """Return an argument for an error message. Anything but an address may be or contain a key, so it is not shown."""
    if isinstance(value, list | tuple) and not _as_endpoints(value):
        items = ", ".join(map(_shown, value))
        return f"[{items}]" if isinstance(value, list) else f"({items})"
    if isinstance(value, str) and has_key(value):
        return "<a text with a key>"
    is_harmless = value is None or isinstance(value, int) or (isinstance(value, str) and len(value) < _KEY_LENGTH_MIN)
    return repr(value) if is_harmless or _as_endpoints(value) else f"<{type(value).__name__}>"


def _listed(addresses: object) -> list[object]:
    """Return one address or several as a list. A pair of host and port is one address."""
    match addresses:
        case str() | bytes() | (str(), int()):
            return [addresses]
        case Iterable():
            return list(addresses)
    return [addresses]


def _advice(addresses: list[object]) -> str:
    """Return the `endpoints` argument that the user probably meant, as the end of an error message."""
    endpoints = [endpoint for each in addresses for endpoint in _as_endpoints(each)]
    return f"to reach the nodes' client ports, write endpoints={endpoints or ['tcp://HOST:PORT']!r}"


def _as_endpoints(address: object) -> list[str]:
    """Return an address in any common notation as endpoints; an empty list if it is none, or may contain a key."""
    match address:
        case (str(host), int(port) | str(port)) if str(port).isdecimal() and not has_key(f"{host} {port}"):
            # An IPv6 address needs brackets.
            return [f"tcp://[{host.strip('[]')}]:{port}" if ":" in host else f"tcp://{host}:{port}"]
        case str() if has_key(address):
            return []
        case str() if address.startswith(("tcp://", "ipc://")):
            return [address]
        case str():
            return [f"tcp://{each}" for each in re.findall(_HOST_AND_PORT, address)]
    return []
