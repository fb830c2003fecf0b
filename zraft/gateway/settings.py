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

    Its host and its origin are the gateway's own.
    """
    node: NodeId | None = None
    """The node for which it speaks; None for the leader."""
    certificate: Path | None = None
    key: Path | None = None
    client_ca: Path | None = None
    """Certificate of the authority that signs the certificates of clients; they must have one then."""
    users: Path | None = None
    """File with the names, rights and hashed passwords of users; see `users`."""
    insecure: bool = False
    """Whether it may listen for other hosts although all their users can then do everything."""
    timeout_s: float = 5.0
    """How long the cluster may take for each request."""
    variables: ApiVariables = ApiVariables()
    """What the environment variables of older systems set."""

    @property
    def scheme(self) -> str:
        """``http`` or ``https``."""
        return "http" if self.certificate is None else "https"
