"""The less common parts of `AsyncClient`. Each method takes its code, types and docstring from the blocking client.

Each class wraps a part of the blocking client, such as `Client.leases`. A method becomes a coroutine method in one of
two ways, which look the same to the caller:

* ``awaited(method)`` is for a method that only describes its requests, an `operation`. The calling task sends them and
  awaits the answers, so no thread is needed.
* ``threaded(method)`` is for any other method, which may block. It runs in a thread of asyncio's pool.

``submitting(method)`` is the ``submit_`` variant of a method, which returns a future.
"""

from zraft.client.calls.awaiting import awaited, threaded
from zraft.client.calls.operations import submitting
from zraft.client.catalog import Brokers, CatalogClient, Partitions, Producers, Topics
from zraft.client.escort import EscortClient
from zraft.client.history import HistoryClient
from zraft.client.keys import KeysClient
from zraft.client.lease_client import LeaseClient
from zraft.client.members import MembersClient
from zraft.client.observe.event_log import Records
from zraft.errors import Unavailable


class _AsyncPart[Part]:
    """The base of the wrappers. `awaited` and `threaded` find the blocking object in `_part`."""

    def __init__(self, part: Part) -> None:
        self._part = part


class AsyncLeaseClient(_AsyncPart[LeaseClient]):
    """The leases of the store, as `AsyncClient.leases`; `LeaseClient` describes the methods."""

    create = awaited(LeaseClient.create)
    end = awaited(LeaseClient.end)
    numbers = awaited(LeaseClient.numbers)
    view = awaited(LeaseClient.view)
    renew = awaited(LeaseClient.renew)
    grant = awaited(LeaseClient.grant)
    revoke = threaded(LeaseClient.revoke)


class AsyncMembersClient(_AsyncPart[MembersClient]):
    """The membership of the cluster, as `AsyncClient.members`; `MembersClient` describes the methods."""

    list = threaded(MembersClient.list)
    add = threaded(MembersClient.add)
    promote = threaded(MembersClient.promote)
    remove = threaded(MembersClient.remove)
    renew = threaded(MembersClient.renew)
    drain = threaded(MembersClient.drain)
    undrain = threaded(MembersClient.undrain)


class AsyncKeysClient(_AsyncPart[KeysClient]):
    """The access keys of clients, as `AsyncClient.keys`; `KeysClient` describes the methods."""

    add = awaited(KeysClient.add)
    revoke = awaited(KeysClient.revoke)
    list = awaited(KeysClient.list)


class AsyncHistoryClient(_AsyncPart[HistoryClient]):
    """Past elections, leaders and events, as `AsyncClient.history`; `HistoryClient` describes the methods."""

    elections = threaded(HistoryClient.elections)
    leader_periods = threaded(HistoryClient.leader_periods)
    leaders = threaded(HistoryClient.leaders)
    events = threaded(HistoryClient.events)

    @property
    def records(self) -> Records | None:
        """The local event files that stand in for nodes that do not answer, if any."""
        return self._part.records

    @records.setter
    def records(self, records: Records | None) -> None:
        self._part.records = records

    @property
    def silence(self) -> Unavailable | None:
        """The error if no node has answered the last request for events."""
        return self._part.silence


class AsyncEscortClient(_AsyncPart[EscortClient]):
    """The simulated formation of the nodes, as `AsyncClient.escort`; `EscortClient` describes the methods."""

    move = awaited(EscortClient.move)
    march = awaited(EscortClient.march)
    positions = awaited(EscortClient.positions)
    formation = awaited(EscortClient.formation)
    history = awaited(EscortClient.history)
    submit_move = threaded(EscortClient.submit_move)
    submit_march = threaded(EscortClient.submit_march)
    submit_positions = threaded(EscortClient.submit_positions)
    submit_formation = threaded(EscortClient.submit_formation)
    submit_history = threaded(EscortClient.submit_history)


class AsyncBrokers(_AsyncPart[Brokers]):
    """The brokers of the catalog, as `AsyncClient.catalog.broker`; `Brokers` describes the methods."""

    get = awaited(Brokers.get)
    list = awaited(Brokers.list)
    register = awaited(Brokers.register)
    change = awaited(Brokers.change)
    delete = awaited(Brokers.delete)
    submit_get = threaded(submitting(Brokers.get))
    submit_list = threaded(submitting(Brokers.list))
    submit_register = threaded(Brokers.submit_register)
    submit_change = threaded(Brokers.submit_change)
    submit_delete = threaded(submitting(Brokers.delete))


class AsyncTopics(_AsyncPart[Topics]):
    """The topics of the catalog, as `AsyncClient.catalog.topic`; `Topics` describes the methods."""

    get = awaited(Topics.get)
    list = awaited(Topics.list)
    register = awaited(Topics.register)
    change = awaited(Topics.change)
    delete = awaited(Topics.delete)
    submit_get = threaded(submitting(Topics.get))
    submit_list = threaded(submitting(Topics.list))
    submit_register = threaded(Topics.submit_register)
    submit_change = threaded(Topics.submit_change)
    submit_delete = threaded(submitting(Topics.delete))


class AsyncPartitions(_AsyncPart[Partitions]):
    """The partitions of the catalog, as `AsyncClient.catalog.partition`; `Partitions` describes the methods."""

    get = awaited(Partitions.get)
    list = awaited(Partitions.list)
    register = awaited(Partitions.register)
    change = awaited(Partitions.change)
    delete = awaited(Partitions.delete)
    submit_get = threaded(submitting(Partitions.get))
    submit_list = threaded(Partitions.submit_list)
    submit_register = threaded(Partitions.submit_register)
    submit_change = threaded(Partitions.submit_change)
    submit_delete = threaded(submitting(Partitions.delete))


class AsyncProducers(_AsyncPart[Producers]):
    """The producers of the catalog, as `AsyncClient.catalog.producer`; `Producers` describes the methods."""

    get = awaited(Producers.get)
    list = awaited(Producers.list)
    register = awaited(Producers.register)
    change = awaited(Producers.change)
    delete = awaited(Producers.delete)
    submit_get = threaded(submitting(Producers.get))
    submit_list = threaded(Producers.submit_list)
    submit_register = threaded(Producers.submit_register)
    submit_change = threaded(Producers.submit_change)
    submit_delete = threaded(submitting(Producers.delete))


class AsyncCatalogClient(_AsyncPart[CatalogClient]):
    """The catalog of brokers and topics, as `AsyncClient.catalog`; `CatalogClient` describes the methods."""

    fetch = awaited(CatalogClient.fetch)
    events = awaited(CatalogClient.events)
    submit_fetch = threaded(CatalogClient.submit_fetch)
    submit_events = threaded(CatalogClient.submit_events)

    def __init__(self, part: CatalogClient) -> None:
        super().__init__(part)
        self.broker = AsyncBrokers(part.broker)
        self.topic = AsyncTopics(part.topic)
        self.partition = AsyncPartitions(part.partition)
        self.producer = AsyncProducers(part.producer)
