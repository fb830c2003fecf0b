"""How a gateway is started: its options."""

from pathlib import Path

import msgspec

from zraft.gateway.variables import ApiVariables
from zraft.raft.types import NodeId

PORT = 2379
"""The default port, that of etcd."""


class Settings(msgspec.Struct, frozen=True):
    """The options of a gateway."""

    host: str = "127.0.0.1"
    port: int = PORT
    """0 for any free port."""
    advertise: str | None = None
    """The URL by which others reach this gateway; None for that of `host` and `port`.

    Access control accepts requests for its host, and from its origin.
    """
    node: NodeId | None = None
    """The node for which it speaks; None for the leader."""
    certificate: Path | None = None
    key: Path | None = None
    client_ca: Path | None = None
    """The certificate of the CA that signs client certificates. With this option, every client needs one."""
    users: Path | None = None
    """File with the names, rights and hashed passwords of users; see `users`."""
    insecure: bool = False
    """Whether the gateway may do without TLS beyond loopback. Without users, it then trusts all who can reach it."""
    hides_output: bool = False
    """Whether no client sees what the job, the hooks and the health check print."""
    timeout_s: float = 5.0
    """How long the cluster may take for each request."""
    variables: ApiVariables = ApiVariables()
    """What the environment variables of older systems set."""
    accounts: tuple[str, ...] = ()
    """The accounts to trust besides those of the configuration."""
    command: str = "zraft gateway"
    """The command line that starts this gateway again, without the accounts."""

    @property
    def checks_accounts(self) -> bool:
        """Whether only the account of a client decides what it may do."""
        return self.users is None and self.client_ca is None and not self.insecure

    @property
    def scheme(self) -> str:
        """``http`` or ``https``."""
        return "http" if self.certificate is None else "https"
