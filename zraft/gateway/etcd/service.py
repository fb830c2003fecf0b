"""How an etcd service declares its methods, once for both gRPC and JSON."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from enum import Enum, auto
from typing import Any, NamedTuple

from google.protobuf.message import Message

from zraft.client.asynchronous import AsyncWatch
from zraft.gateway.budget import Room
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.backlogs import Backlogs
from zraft.gateway.etcd.failures import denied, unimplemented
from zraft.gateway.etcd.lock_queue import LockQueues
from zraft.gateway.etcd.member import Member
from zraft.gateway.logins import Logins
from zraft.gateway.probes import Health
from zraft.gateway.users import Right, User

Send = Callable[[Message], Awaitable[None]]
"""Sends one answer of a stream; it waits while the client does not read."""
Requests = AsyncIterator[Any]


class Common(NamedTuple):
    """What all calls of a gateway share."""

    member: Member
    logins: Logins
    queues: LockQueues
    watches: set[AsyncWatch]
    """The watches of all streams."""
    backlogs: Backlogs
    snapshots: asyncio.Semaphore
    """Held by each snapshot that is in flight."""
    health: Health


class Call(NamedTuple):
    """The context of one call: its method, its user, and where its answer goes."""

    common: Common
    method: Method
    user: User
    reached_at: str
    """The gateway's host and port, as this client has reached it."""
    needs_leader: bool
    """Whether the client has sent the metadata ``hasleader``."""
    timeout_s: float | None
    """The time from its start to the caller's deadline."""
    room: Room
    """The answer's reservation in the memory budget."""
    parts: list[bytes]
    """The encoded answer, if there is only one. A handler may put the pages of a range here, and return the rest."""

    @property
    def member(self) -> Member:
        """The member that is called."""
        return self.common.member

    def needs(self, right: Right) -> None:
        """Raise a `Failure` unless the caller has this right."""
        if self.user.right < right:
            raise denied()


class Kind(Enum):
    """What the handler of a method takes after the `Call`, and how long it may last."""

    UNARY = auto()
    """A request; it returns the answer."""
    WAITING = auto()
    """The same, but the answer may take any time."""
    STREAM = auto()
    """A request and a `Send`."""
    DIALOGUE = auto()
    """`Requests` and a `Send`."""


class Method(NamedTuple):
    """One method of the API."""

    name: str
    """Its path in gRPC."""
    paths: tuple[str, ...]
    """Its paths for JSON, after ``/v3/``."""
    request: type[Message]
    right: Right
    kind: Kind
    handle: Callable[..., Awaitable[Any]]


class Service:
    """Collects the methods of the service with this name."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.methods: list[Method] = []

    def method[Handler: Callable[..., Awaitable[Any]]](
        self, name: str, paths: str, request: type[Message], right: Right, kind: Kind = Kind.UNARY
    ) -> Callable[[Handler], Handler]:
        """Return the decorator for the handler of a method; blanks separate the `paths`."""

        def add(handle: Handler) -> Handler:
            self.methods.append(Method(f"/{self._name}/{name}", tuple(paths.split()), request, right, kind, handle))
            return handle

        return add

    def lacks(self, name: str, paths: str, instead: str) -> None:
        """Declare a method that is not implemented. Its error tells the client what to do `instead`."""

        @self.method(name, paths, pb.Empty, Right.READ)
        async def refuse(call: Call, request: pb.Empty) -> None:
            raise unimplemented(instead)
