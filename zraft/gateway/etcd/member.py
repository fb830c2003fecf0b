"""The gateway as a member of an etcd cluster: it speaks for one node, or for the leader.

A read has one of three sources. `From.LEADER` is the leader. `From.ANY` is the asked node, once it has applied all
that is committed. `From.STALE` is the asked node as it is, which needs no leader but may be outdated.
"""

import asyncio
import functools
import hashlib
from contextlib import suppress

from zraft.admin.observe.health import EMPTY_READ
from zraft.client.asynchronous import AsyncClient
from zraft.client.transport.status import ask_nodes
from zraft.errors import AccessDenied, FutureRevision, Unavailable
from zraft.gateway.backend import Backend
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.settings import Settings
from zraft.machines.kv.commands import MACHINE, REVISION, Found, Range, decode_found, encode
from zraft.raft.types import NodeId
from zraft.wire.requests import From, Header, Status

LEADER_S = 0.5
"""How long to wait for the leader where the node's own knowledge will do."""


@functools.lru_cache(maxsize=1_024)
def member_id(cluster_id: int, node: NodeId) -> int:
    """Return etcd's number for a node: the same at every gateway, and never 0."""
    return int.from_bytes(hashlib.sha256(f"{cluster_id}/{node}".encode()).digest()[:8]) or 1


class Member:
    """The etcd member that clients see: its id, the headers of its answers, and its ways to read the store.

    Attributes
    ----------
    store : AsyncClient
        For all that goes through the leader, and for watches.
    node : NodeId
        The node for which it speaks. If it speaks for the leader, this is the last leader that it has seen.
    """

    def __init__(self, backend: Backend, settings: Settings) -> None:
        self.backend = backend
        self.settings = settings
        self.store = backend.store
        self.node = backend.node or backend.config.nodes[0].id
        self._cluster_id = backend.config.cluster_id
        self._own = self.store
        """The client for reads from the node's own state."""
        if backend.node is not None:
            self._own = AsyncClient(backend.config, timeout_s=settings.timeout_s, node=backend.node)
        self._term = 1

    async def close(self) -> None:
        """Release what the backend does not."""
        if self._own is not self.store:
            await self._own.close()

    def id_of(self, node: NodeId) -> int:
        """Return etcd's number for a node of this cluster."""
        return member_id(self._cluster_id, node)

    def header(self, revision: int | None = None, term: int = 0) -> pb.ResponseHeader:
        """Return the header of an answer; without `revision`, that of the cluster's newest answer.

        Its term never goes back, since Patroni then takes the member for an outdated one.
        """
        newest = self._newest
        self._term = max(self._term, term, newest.term)
        return pb.ResponseHeader(
            cluster_id=self._cluster_id,
            member_id=self.id_of(self.node),
            revision=newest.revision if revision is None else revision,
            raft_term=self._term,
        )

    @property
    def _newest(self) -> Header:
        """The revision and the term of the newest answer that this gateway has had from the cluster."""
        return self.store.header or Header(0, 0)

    def meet(self, leader: NodeId, term: int) -> None:
        """Record a term that was seen. If the gateway speaks for the leader, also record who that is."""
        self.node = self.backend.node or leader
        self._term = max(self._term, term)

    async def status(self) -> Status:
        """Return what the node says of itself now."""
        status = await self.backend.own_status(is_fresh=True)
        self.meet(status.node, status.term)
        return status

    async def read(self, query: Range) -> Found:
        """Read one page of a range at the leader."""
        return await _page(self.store, query, From.LEADER)

    async def read_own(self, query: Range) -> Found:
        """Read one page from the node's own state, which needs no leader.

        A member of etcd has applied each write that it has answered. So if the node's state is older than an answer
        of this gateway, the node gets `LEADER_S` to catch up. After that, its older state is returned.
        """
        is_later_page = query.revision and query.uncounted
        needed_revision = query.revision if is_later_page else self._newest.revision
        with suppress(FutureRevision):
            found = await _page(self._own, query, From.STALE)
            if found.revision >= needed_revision:
                return found
        with suppress(TimeoutError, Unavailable):
            async with asyncio.timeout(LEADER_S):
                return await self.read_at_own(query)
        return await _page(self._own, query, From.STALE)

    async def read_at_own(self, query: Range) -> Found:
        """Read one page from the node, once it has applied all that is committed; linearizable."""
        return await _page(self._own, query, From.ANY)

    async def revision(self, query: Range = REVISION) -> int:
        """Return the store's revision, by sending `query`. Without a leader, return the revision of any node."""
        with suppress(TimeoutError, Unavailable):
            async with asyncio.timeout(LEADER_S):
                return (await self.read(query)).revision
        newest_answered = self._newest.revision
        return max(newest_answered, (await _page(self.store, query, From.STALE)).revision)

    async def own_revision(self, own: Status) -> int:
        """Return the revision of the node whose status is `own`.

        If the gateway's key may not read the store, an empty read is sent, which needs only the role ``monitor``.
        """
        with suppress(AccessDenied):
            # A node that has diverged refuses reads, so the cluster's revision stands in.
            return await self.revision() if own.differences else (await self.read_own(REVISION)).revision
        empty_read = functools.partial(EMPTY_READ, source=From.STALE)
        reply = (await self.backend.run(ask_nodes, self.backend.config, empty_read, nodes=[own.node]))[own.node]
        if reply is None:
            raise Unavailable(f"{own.node} does not answer")
        return 0 if reply.header is None else reply.header.revision


async def _page(client: AsyncClient, query: Range, source: From) -> Found:
    found: Found = await client.query(MACHINE, encode(query), decode_found, source)
    return found
