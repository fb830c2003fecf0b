"""A virtual cluster whose class is changed node by node."""

from typing import Any

import zraft
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.errors import InvalidRequest
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.interface import interface_of
from zraft.wire.requests import Answer, Commands, Outcome, Queries


class Changing(VirtualCluster):
    """A cluster whose nodes each have their own class of the machine ``own``."""

    def __init__(self, *kinds: type | None, **options: Any) -> None:
        super().__init__(len(kinds), **options)
        for node, kind in zip(self.ids, kinds, strict=False):
            self.restart(node, kind)
        self.session = self.open_session(self.led())

    def restart(self, id: str, kind: type | None) -> VirtualNode:
        self.mount = dict if kind is None else lambda: {"own": self.machine_for(id, kind)}
        if self[id].up:
            self[id].kill()
        self[id].start()
        return self[id]

    def machine_for(self, id: str, kind: type) -> Any:
        return Adapter(kind) if issubclass(kind, zraft.Replicated) else kind()

    def change(self, kind: type | None, *ids: str) -> None:
        for id in ids:
            self.restart(id, kind)
            self.run(2_500)

    def lead(self, id: str) -> None:
        if self.led().id != id:
            self.led().replica.raft.transfer(id, self.now)
            self.until(lambda: self.led().id == id)
            self.run(500)

    def raw(self, data: bytes, *, is_command: bool = True) -> bytes:
        """Return the result of a call as a client would, which tries again while it is refused."""
        batch = self.batch(self.session, data, machine="own") if is_command else None
        for _ in range(100):
            reply = self.call(self.led(), Commands(0) if is_command else Queries(0, "own", [data]), batch)
            if reply.outcome != Outcome.REFUSED:
                break
            self.run(100)
        if reply.outcome != Outcome.DONE or reply.result[0][0] != Answer.DONE:
            raise InvalidRequest(reply.message or reply.result[0][1:].decode())
        return reply.result[0][1:]

    def do(self, kind: type, name: str, *arguments: Any, **options: Any) -> Any:
        method = interface_of(kind).methods[name]
        return method.read(self.raw(method.encode(arguments, options), is_command=method.is_command))

    def agree(self) -> None:
        self.run(3_000)  # The answers are compared each second.
        self.settled()
        assert len({b"".join(node.machines.snapshot()) for node in self.running}) == 1
        assert not any(node.replica.comparison.differences for node in self.running)

    def leave_behind(self, id: str) -> None:
        """Write until a node needs a snapshot of the leader."""
        while self.led().replica.raft.log.first_index <= self[id].replica.raft.log.last_index + 1:
            self.answered(self.put(self.led(), self.session, b"filler", bytes(500)))
            self.run(50)

    def warnings(self) -> list[str]:
        return self.status(self.led()).warnings
