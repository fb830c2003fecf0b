"""A virtual cluster with `Replicated` classes, and calls of their methods."""

from typing import Any

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.interface import interface_of
from zraft.wire.requests import Answer, Commands, From, Outcome, Queries


class WithClasses(VirtualCluster):
    """Three nodes with these classes in force, by name."""

    def __init__(self, kinds: dict[str, type], **options: Any) -> None:
        super().__init__(mount=lambda: {name: Adapter(kind) for name, kind in kinds.items()}, **options)
        self.kinds = kinds
        self.start().until(lambda: all(node.machines.own.enabled for node in self.running), "the classes are in force")
        self.session = self.open_session(self.settled())

    @property
    def followers(self) -> list[VirtualNode]:
        leader = self.led()
        return [node for node in self.running if node is not leader]

    def send(self, node: VirtualNode, machine: str, name: str, *arguments: Any, source: From = From.LEADER) -> int:
        """Send a call, and return the id of the request."""
        method = interface_of(self.kinds[machine]).methods[name]
        data = method.encode(arguments, {})
        if method.is_command:
            return self.ask(node, Commands(0), self.batch(self.session, data, machine=machine))
        return self.ask(node, Queries(0, machine, [data], source))

    def result(self, id: int, machine: str, name: str) -> Any:
        reply = self.answered(id)
        assert reply.outcome == Outcome.DONE and reply.result[0][0] == Answer.DONE, reply
        return interface_of(self.kinds[machine]).methods[name].read(reply.result[0][1:])

    def do(
        self, machine: str, name: str, *arguments: Any, at: VirtualNode | None = None, source: From = From.LEADER
    ) -> Any:
        """Return the result of a call, by default at the leader."""
        return self.result(self.send(at or self.led(), machine, name, *arguments, source=source), machine, name)
