"""The rule that tcp needs a secret, unless ``security.plain_text`` is set.

The directory of an ipc socket keeps other accounts out. A tcp port has nothing like that, not even on loopback. The
rule holds for what runs a node, and not for clients.
"""

from collections.abc import Iterable

from zraft.config.schema import Config, Node
from zraft.errors import ConfigError
from zraft.raft.types import Endpoints


def refuse_plain_text(config: Config) -> None:
    """Raise `ConfigError` if the nodes or their supervisor would use tcp without a secret, and that is not allowed."""
    uses_by_key = {
        "discovery.dns": [config.discovery.dns] if config.discovery.dns else [],
        "nodes": _tcp_endpoints(config.nodes),
        "supervisor.control": _only_tcp([config.supervisor.control]),
    }
    for key, uses in uses_by_key.items():
        if why := _refusal(config, uses):
            raise ConfigError(f"{config.origins.get(key) or config.path or 'the configuration'}: {key}: {why}")


def why_not_at(config: Config, places: Iterable[Endpoints]) -> str:
    """Return why the cluster may not get members at these endpoints; empty if it may."""
    return _refusal(config, _tcp_endpoints(places))


def _tcp_endpoints(places: Iterable[Node | Endpoints]) -> list[str]:
    return _only_tcp(endpoint for at in places for endpoint in (at.peer, at.client, at.events))


def _only_tcp(endpoints: Iterable[str]) -> list[str]:
    return [each for each in endpoints if each.startswith("tcp://")]


def _refusal(config: Config, uses: list[str]) -> str:
    """Return the refusal for the first of these uses of tcp; empty if there is none, or they are allowed."""
    security = config.security
    is_encrypted = security.secret_file is not None or security.key is not None
    if is_encrypted or security.plain_text or not uses:
        return ""
    return (
        f"tcp needs a secret, or any process that reaches {uses[0]} could control the cluster; run zraft secret create"
        " FILE, and give all nodes that file as security.secret_file. Or, if you trust every account and host that can"
        " connect, give all nodes security.plain_text: true (ZRAFT_SECURITY_PLAIN_TEXT=true)"
    )
