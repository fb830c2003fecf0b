"""Three real nodes with a secret, and clients of them with keys."""

import itertools
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import yaml

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_port
from zraft import Client, config
from zraft.admin.key_file import create_key_file
from zraft.config.secret import write_secret
from zraft.keys import KeyPair, Keyring, new_pair
from zraft.wire.link import Channel, Connector
from zraft.wire.requests import Reply
from zraft.wire.waiting import readable

NODES = ("n1", "n2", "n3")


class KeyedCluster:
    """Its configuration is the one that commands find by default."""

    def __init__(self, shell: Cluster, ending: ExitStack, **sections: Any) -> None:
        self.shell, self.run, self.place, self._ending = shell, shell.run, shell.place, ending
        self.secret = new_pair()
        self._numbers = itertools.count(1)
        shell.directory.mkdir()
        write_secret(shell.directory / "secret", [self.secret])
        ports = ("peer", "client", "events")
        settings = {
            "cluster": {"name": "keyed", "faults": "disabled"},
            "security": {"secret_file": "secret"},
            "election": {"timeout_lower_ms": 1_500, "timeout_upper_ms": 3_000},  # The tests load the machine.
            "nodes": [{"id": id} | {port: f"tcp://127.0.0.1:{free_port()}" for port in ports} for id in NODES],
        }
        (shell.directory / "cluster.yaml").write_text(yaml.safe_dump(settings | sections))
        self.config = config.load(shell.directory / "cluster.yaml", env={})
        for node in NODES:
            self.start("node", "run", "--id", node, log=node)
        self.admin = ending.enter_context(Client(self.config, timeout_s=PATIENCE_S))
        """Has the secret."""
        eventually(
            lambda: f"all nodes answer:\n{''.join(map(self.output, NODES))}",
            lambda: all(each and each.leader for each in self.admin.status().values()),
        )

    def start(self, *words: str, log: str) -> subprocess.Popen[bytes]:
        """Begin a command whose output goes to a file of that name."""
        with (self.place / f"{log}.out").open("wb") as output:
            process = subprocess.Popen(
                [*self.shell.command, *words],
                cwd=self.place, env=self.shell.environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            )  # fmt: skip
        self.shell.pids.add(process.pid)
        return self.shell.adopt(process)

    def output(self, log: str) -> str:
        return (self.place / f"{log}.out").read_text()

    @property
    def leader(self) -> str:
        return self.admin.members.list().leader

    def file(self, role: str, prefix: bytes = b"") -> Path:
        """Return the file of a new key, whose name is its stem."""
        path = self.place / f"{role}-{next(self._numbers)}.yaml"
        create_key_file(self.config, path, path.stem, role, prefix=prefix, timeout_s=PATIENCE_S)
        return path

    def pair(self, role: str, prefix: bytes = b"", **options: Any) -> tuple[str, KeyPair]:
        """Return the name and the pair of a new key."""
        name, pair = f"{role}-{next(self._numbers)}", new_pair()
        self.admin.keys.add(name, pair.public, role, prefix=prefix, **options)
        return name, pair

    def keyring(self, pair: KeyPair) -> Keyring:
        return Keyring(pair, (self.secret.public,), "a test")

    def channel(self, keyring: Keyring | None, node: str | None = None) -> Channel:
        """Return a connection to a node, by default to the leader."""
        connector = self._ending.enter_context(closing(Connector("test", self.config.cluster_id, keyring)))
        channel = Channel(connector, self.config.node(node or self.leader).client, queues=True)
        return self._ending.enter_context(closing(channel))


def call(channel: Channel, request: Any, batch: bytes | None = None) -> Reply:
    """Send a request, and wait for its reply."""
    id, until = channel.send(request, batch), time.monotonic() + PATIENCE_S
    while time.monotonic() < until:
        readable([channel.socket], 0.05)
        channel.renew()
        for reply in channel.replies():
            if reply.id == id:
                return reply
    raise AssertionError(f"no answer to {request}: {channel.obstacle}")


@contextmanager
def keyed_cluster(**sections: Any) -> Iterator[KeyedCluster]:
    with temporary_cluster("zk") as shell, ExitStack() as ending:
        yield KeyedCluster(shell, ending, **sections)
