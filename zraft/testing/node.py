"""The node of the pytest plugin: a cluster of one in a temporary directory, which tests can empty."""

import json
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from zraft.client.client import Client
from zraft.client.patterns import singleton
from zraft.client.transactions import Delete
from zraft.cluster.embedded import ChildNode
from zraft.config import Config, load
from zraft.errors import ConfigError, LeaseNotFound
from zraft.machines import reset

_ID = "n1"


class TestNode:
    """A running node, with a client for it."""

    __test__ = False  # Despite its name, pytest must not collect this class.

    def __init__(self, config: Config, timeout_s: float) -> None:
        self._config = config
        self._timeout_s = timeout_s
        self.path = Path(config.path)
        self.client = self.new_client()

    def new_client(self) -> Client:
        """Return another client."""
        return Client(self._config, timeout_s=self._timeout_s)

    def reset(self) -> None:
        """Remove all leases and keys, and put classes and catalog into their initial state."""
        for each in singleton.running.copy():  # Otherwise they would queue for their locks again.
            if each.uses(self._config.node(_ID).client):
                each.close()
        for number in self.client.leases.numbers():
            with suppress(LeaseNotFound):  # It has just expired.
                self.client.leases.end(number)
        self.client.kv.transaction(then=[Delete(b"", prefix=True)])
        self.client.command(reset.MACHINE, b"")  # A command to this machine resets the other state machines.


@contextmanager
def running_node(machines: Iterable[str], timeout_s: float) -> Iterator[TestNode]:
    """Run a node with some classes, each ``[NAME=]module:Class``. No variable of the environment changes it."""
    with tempfile.TemporaryDirectory(prefix="zraft-") as place:
        endpoints = {name: f"ipc://{place}/{name}" for name in ("peer", "client", "events")}
        path = Path(place, "cluster.yaml")
        path.write_text(json.dumps({"nodes": [{"id": _ID, **endpoints}], "machines": _by_name(machines)}))
        child = ChildNode(load(path, env={}), _ID, timeout_s, resets=True)
        child.start()
        try:
            node = TestNode(child.config, timeout_s)
            with node.client:
                yield node
        finally:
            child.kill()  # A clean stop is not needed, since its data is deleted.


def _by_name(machines: Iterable[str]) -> dict[str, str]:
    """Return the class path of each ``[NAME=]module:Class`` by its name, which defaults to the class in lower case."""
    found = {}
    for each in machines:
        name, _, path = each.rstrip(",").rpartition("=")
        name = name or path.rpartition(":")[2].rpartition(".")[2].lower()
        if ":" not in path or name in found:
            raise ConfigError(f"zraft_machines: {each}: write module:Class or NAME=module:Class, each name once")
        found[name] = path
    return found
