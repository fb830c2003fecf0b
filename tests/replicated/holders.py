"""A class that holds values of one hint, behind the codec."""

from typing import Any

import msgspec

import zraft
from zraft.machines.replicated.adapter import Adapter

AT = zraft.Applied(1, 1, 0, 1, "n1", None)


def holder(hint: Any) -> type:
    class Holder(zraft.Replicated):
        held: list[hint] = []

        @zraft.command
        def echo(self, value: hint) -> hint:
            return value

        @zraft.command
        def first(self) -> hint:
            return self.held[0]

        @zraft.query
        def look(self) -> hint:
            return self.held[0]

    return Holder


def holding(hint: Any, *values: Any) -> Adapter:
    node = Adapter(holder(hint))
    node.state.held += values
    return node


def restarted(node: Adapter) -> Any:
    node.restore(list(node.snapshot()))
    return node.state.held[0]


def call(node: Adapter, name: str, *arguments: Any, client: Adapter | None = None) -> Any:
    method = (client or node).interface.methods[name]
    request = method.encode(arguments, {})
    return method.read(node.apply(request, AT) if method.is_command else node.query(request))


def as_released(node: Adapter) -> Adapter:
    """Enable the schema that a cluster with a node of zraft 0.11 has."""
    node.follow(msgspec.structs.replace(node.schema, extras=()))
    return node
