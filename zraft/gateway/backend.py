"""Gives the gateway's coroutines access to the cluster.

Commands and reads go through one `Client`, which finds the leader. All other blocking calls run in a small thread pool.

A gateway *speaks for* one node, or for whichever node leads: its status, probes and metrics are about that node.
"""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import msgspec

from zraft.client.asynchronous import AsyncClient
from zraft.client.client import Client
from zraft.client.transport.kept_channels import Kept
from zraft.client.transport.status import ask_all, ask_statuses, elected
from zraft.config import Config
from zraft.errors import Unavailable
from zraft.gateway.shared import Shared
from zraft.raft.types import NodeId
from zraft.wire.hook_output import status_without_output
from zraft.wire.requests import Status
from zraft.wire.sides import leading, rival_sides

THREADS = 8
"""How many requests to nodes that need a thread can be in flight."""
WAITING_MAX = 200
"""How many more of them may wait; others are refused at once."""
FRESH_S = 0.2
"""How long the statuses of the nodes, and the history of the cluster, are cached."""
Statuses = dict[NodeId, Status | None]


class Backend:
    """Sends the gateway's requests to the cluster, each with a timeout of `timeout_s`.

    `node` is the node for which the gateway speaks; None for the leader. With `hides_output`, the statuses lack what
    the hooks have printed.
    """

    def __init__(
        self, config: Config, node: NodeId | None = None, timeout_s: float = 5.0, *, hides_output: bool = False
    ) -> None:
        self.config = config
        """The configuration, with nodes that joined later as soon as they are known."""
        self.node = node
        self._hides_output = hides_output
        self.client = Client(config, timeout_s=timeout_s)
        """Only its ``submit_*`` methods may be called in a coroutine; the others block, so they belong into `run`."""
        self.store = AsyncClient(config, timeout_s=timeout_s)
        """For keys, leases and locks."""
        self._connections = Kept()
        """The connections to nodes that the threads of the pool keep open between calls."""
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="question", initializer=self._connections.use)
        self._unfinished_calls = 0
        """How many calls of `run` are not finished."""
        self._statuses = Shared(self._ask_all, FRESH_S)
        self._own = Shared(self._ask_own, FRESH_S)
        """Caches the status of `node`, as `_statuses` caches those of all nodes."""
        self._shared: dict[str, Shared[Any]] = {}
        """The caches of `share`, by name."""

    def close(self) -> None:
        """Fail all requests in flight."""
        self.client._caller.close()  # No request is left that waits for its write.
        asyncio.run(self.store.close())
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._connections.close()

    async def result[Result](self, future: Future[Result]) -> Result:
        """Wait for a future of `client`. If the caller is cancelled, so is what has not been sent yet."""
        return await asyncio.wrap_future(future)

    async def run[**Arguments, Result](
        self, function: Callable[Arguments, Result], *arguments: Arguments.args, **named: Arguments.kwargs
    ) -> Result:
        """Call a function that blocks in a thread, and return what it returns.

        Raises
        ------
        Unavailable
            Too many calls wait already.
        """
        if self._unfinished_calls >= THREADS + WAITING_MAX:
            raise Unavailable("the gateway has too many requests in flight; try again")
        self._unfinished_calls += 1
        try:
            call = functools.partial(function, *arguments, **named)
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)
        finally:
            self._unfinished_calls -= 1

    async def share[Result](self, name: str, ask: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        """Return the result of `ask`. Callers with the same `name` share one result, for up to `FRESH_S`."""
        shared: Shared[Any] = self._shared.setdefault(name, Shared(ask, FRESH_S))
        answer: Result = await shared.answer()
        return answer

    async def statuses(self, *, is_fresh: bool = False) -> Statuses:
        """Return the status of each node; None for a node that does not answer.

        Unless `is_fresh`, the result may be `FRESH_S` old, so that many programs cost the nodes no more than one.
        """
        return await self._statuses.answer(is_fresh=is_fresh)

    async def _ask_all(self) -> Statuses:
        """Ask all nodes for their status, and update `config` to the current members."""
        latest_config, answers = await self.run(ask_all, self.config)
        leader = leading({name: status for name, status in answers.items() if status is not None})
        if leader is not None and leader.members and not rival_sides(answers):  # Leave out removed nodes.
            answers = {name: status for name, status in answers.items() if name in leader.members}
        nodes = tuple(node for node in latest_config.nodes if node.id in answers or node.id == self.node)
        self.config = msgspec.structs.replace(latest_config, nodes=nodes)
        return self._shown(answers)

    def _shown(self, answers: Statuses) -> Statuses:
        """Return the statuses as clients may see them."""
        if not self._hides_output:
            return answers
        return {name: None if each is None else status_without_output(each) for name, each in answers.items()}

    async def own_status(self, *, is_fresh: bool = False) -> Status:
        """Return the status of the node for which the gateway speaks; `is_fresh` bypasses the cache.

        Raises
        ------
        Unavailable
            It does not answer; or the gateway speaks for the leader, and there is none.
        """
        if self.node is None:
            answers = await self.statuses(is_fresh=is_fresh)
            known = {name: status for name, status in answers.items() if status is not None}
            leader = elected(known, len(answers))
            if leader is None:
                raise Unavailable("there is no leader; zraft status says why")
            return known[leader.leader]
        status = await self._own.answer(is_fresh=is_fresh)
        if status is None:
            raise Unavailable(f"{self.node} does not answer")
        return status

    async def _ask_own(self) -> Status | None:
        assert self.node is not None, "it speaks for the leader"
        return self._shown(await self.run(ask_statuses, self.config, [self.node]))[self.node]
