"""`Caller`: what all parts of a client share. It does the work that their operations describe."""

import os
from concurrent.futures import Future
from typing import Any, cast

from zraft.client.connection import Connection
from zraft.client.leases import LeaseKeeper
from zraft.client.operations import Result, Wait, Work
from zraft.client.session import Call
from zraft.client.topology import Topology
from zraft.client.watches import Watcher
from zraft.config import Limits
from zraft.errors import Unavailable


class Caller:
    """The connection of a client, with its leases and its watches; the parameters are those of `Connection`."""

    def __init__(self, topology: Topology | None, seeds: list[str], patience_s: float, timeout_s: float) -> None:
        self.patience_s = patience_s
        self._pid = os.getpid()
        self._connection = Connection(topology, seeds, patience_s, timeout_s)
        self._connection.start()
        self.keeper = LeaseKeeper(self._connection)
        self.watcher = Watcher(self._connection)

    @property
    def connection(self) -> Connection:
        """The connection to the cluster."""
        if self._pid != os.getpid():
            raise Unavailable(
                f"this client belongs to process {self._pid}, which forked; open another one in the child"
            )
        return self._connection

    @property
    def timeout_s(self) -> float:
        """How long each call may take before it fails."""
        return self._connection.timeout_s

    @property
    def limits(self) -> Limits | None:
        """The cluster's limits for keys and values; None until a node has reported them."""
        topology = self._connection.topology
        return None if topology is None else topology.limits

    def topology(self) -> Topology:
        """Return the cluster's id, endpoints and limits once they are known; raise `Unavailable` if no node answers."""
        connection = self.connection
        connection.check_open()
        if not connection.known.wait(self.timeout_s):
            raise Unavailable("none of the endpoints answered; is the cluster running? zraft cluster up")
        assert connection.topology is not None, "known without a topology"
        return connection.topology

    def submit(self, call: Call[Result]) -> Future[Result]:
        """Send a call, and return its future at once."""
        return self.connection.submit(call)

    def wait(self, future: Future[Result]) -> Result:
        """Wait for a future of this client and return its result."""
        return cast(Result, self.connection.wait(future))

    def perform(self, work: Work[Result]) -> Result:
        """Do some work in this thread, and return its result."""
        connection = self.connection
        if isinstance(work, Call):
            return connection.perform(work)
        go_on: Any = work.send
        outcome: Any = None
        while True:
            try:
                step = go_on(outcome)
            except StopIteration as end:
                return cast(Result, end.value)
            try:
                go_on, outcome = work.send, connection.wait(*step) if type(step) is Wait else connection.perform(step)
            except BaseException as error:  # noqa: BLE001 - the program cleans up, also after Ctrl-C, and raises it again
                go_on, outcome = work.throw, error

    def close(self) -> None:
        """Close the session, fail all calls under way and release all resources."""
        if self._pid == os.getpid():
            self.keeper.close()
            self.watcher.close()
            self._connection.close()
