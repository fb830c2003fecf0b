"""The catalog: registers, changes, fetches and deletes brokers, topics, partitions and producers.

Each method builds a `Call`: an encoded command or query, with the function that reads its answer. `@operation` sends
that call and waits, so the user gets an ``X`` where the annotation says ``Call[X]``. A reading function that returns a
`NextQuery` asks for another page.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any, TypedDict, Unpack

import msgspec

from zraft.client.calls.call import Call, NextQuery
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import operation, submitting
from zraft.errors import InvalidRequest, NotFound
from zraft.machines.catalog import commands
from zraft.machines.catalog.commands import (
    BrokerKey,
    Change,
    ChangeBroker,
    ChangePartition,
    ChangeProducer,
    ChangeTopic,
    Command,
    Delete,
    Events,
    Fetch,
    Get,
    Key,
    PartitionKey,
    ProducerKey,
    Query,
    RegisterBroker,
    RegisterPartition,
    RegisterProducer,
    RegisterTopic,
    TopicKey,
)
from zraft.machines.catalog.records import (
    Broker,
    Deleted,
    Happened,
    Kind,
    Partition,
    Producer,
    Record,
    RegistrationChange,
    Topic,
)
from zraft.wire.requests import From

KINDS = ("broker", "topic", "partition", "producer")
"""The kinds of records that have events."""


class Metadata(msgspec.Struct, frozen=True):
    """The catalog at one revision, or what changed up to it."""

    revision: int
    brokers: list[Broker]
    """The brokers, ordered by broker_id."""
    topics: list[Topic]
    """The topics, ordered by name."""
    partitions: list[Partition]
    """The partitions, ordered by topic_uuid and partition_id."""
    producers: list[Producer]
    """The producers, ordered by broker_uuid and producer_id."""
    registration_changes: list[RegistrationChange]
    """The recorded changes of brokers, oldest first."""
    deleted: list[Deleted]
    """Records deleted since the requested revision, oldest first; empty for a fetch of everything."""


def apply_delta(before: Metadata, delta: Metadata) -> Metadata:
    """Return the whole catalog at the revision of `delta`.

    Parameters
    ----------
    before
        The whole catalog at an earlier revision: a fetch of everything, or a result of this function.
    delta
        A fetch of all changes since the revision of `before`, or since an earlier one.

    Raises
    ------
    InvalidRequest
        `delta` is older than `before`.
    """
    if delta.revision < before.revision:
        raise InvalidRequest(f"a delta up to revision {delta.revision} is older than revision {before.revision}")
    records = {record.uuid: record for record in _records(before)}
    records |= {record.uuid: record for record in _records(delta)}
    for deleted in delta.deleted:
        records.pop(deleted.uuid, None)
    return _metadata(delta.revision, records, [])


class CatalogClient:
    """The catalog; use it as `Client.catalog`.

    Each method has a variant that starts with ``submit_`` and returns a future at once. Order and errors are those of
    `KeyValueClient`. Reads are linearizable, and commands are applied in the order in which they were submitted. Every
    method raises `InvalidRequest` and `Unavailable`; only commands raise `OutcomeUnknown` and `SessionExpired`.
    """

    def __init__(self, client: Caller) -> None:
        self._caller = client
        self.broker = Brokers(client)
        self.topic = Topics(client)
        self.partition = Partitions(client)
        self.producer = Producers(client)

    @operation
    def fetch(self, since: int = 0) -> Call[Metadata]:
        """Return the whole catalog, or what changed since a revision; `apply_delta` combines the two.

        Raises
        ------
        InvalidRequest
            The catalog never had the revision `since`, or no longer knows what was deleted after it.
        """
        return _query(Fetch(since), Pages(Fetch(since)).read)

    submit_fetch = submitting(fetch)

    @operation
    def events(self, since_ms: int = 0, *, kind: str | None = None) -> Call[list[Happened]]:
        """Return the newest 10,000 registrations, changes and deletions, oldest first.

        Parameters
        ----------
        since_ms
            Only events from this time on, in milliseconds since 1970 by the clocks of the leaders.
        kind
            Only events of this kind of record: ``broker``, ``topic``, ``partition`` or ``producer``.
        """
        if kind is not None and kind not in KINDS:
            raise InvalidRequest(f"the catalog has no events of kind {kind!r}; there are {', '.join(KINDS)}")
        query = Events(0, None if kind is None else Kind(kind), since_ms)
        events: list[Happened] = []

        def read(result: bytes) -> list[Happened] | NextQuery:
            page = commands.decode_events(result)
            events.extend(page.events)
            if not page.more:
                return events
            return NextQuery(commands.encode(msgspec.structs.replace(query, after=events[-1].revision)))

        return _query(query, read)

    submit_events = submitting(events)


# -- the kinds of records ----------------------------------------------------------------------------------------------

type Records[AnyRecord: (Broker, Topic, Partition, Producer)] = list[AnyRecord]
"""A type alias for a list of records, needed because the clients' method `list` shadows the builtin."""
PartitionList = list[Partition]
ProducerList = list[Producer]
BrokerName = int | str
"""A broker_id, or a broker's uuid."""
PartitionName = str | tuple[str, int]
"""(topic, partition_id), with the topic's name or uuid; or a partition's uuid."""
ProducerName = str | tuple[BrokerName, int]
"""(broker, producer_id), with the broker's broker_id or uuid; or a producer's uuid."""


class RecordClient[Name, AnyRecord: (Broker, Topic, Partition, Producer)]:
    """The operations that all kinds of records have in common."""

    _kind: Kind
    _key: Callable[[Any], Key]
    """The type of key that is built from a record's name, such as `BrokerKey`."""

    def __init__(self, client: Caller) -> None:
        self._caller = client

    @operation
    def get(self, name: Name) -> Call[AnyRecord | None]:
        """Return a record, or None if there is none of that name."""
        return _query(Get(type(self)._key(name)), commands.decode_record)

    submit_get = submitting(get)

    @operation
    def delete(self, name: Name) -> Call[AnyRecord]:
        """Delete a record and return its last state.

        Raises
        ------
        NotFound
            There is no such record.
        InvalidRequest
            Other records refer to it: partitions to their topic and brokers, producers to their broker.
        """
        return _command(Delete(type(self)._key(name)))

    submit_delete = submitting(delete)

    def _list(self, owner: BrokerKey | TopicKey | None) -> Call[Records[AnyRecord]]:
        """Return the call that lists the records of this kind: all, or those of the broker or topic `owner`."""
        fetch = Fetch(kind=self._kind, owner=owner)
        pages = Pages(fetch)

        def read(result: bytes) -> Any:
            whole = pages.read(result)
            if isinstance(whole, NextQuery):
                return whole
            return getattr(whole, f"{self._kind}s")  # The field of `Metadata` for this kind, such as `brokers`.

        return _query(fetch, read)


class Unowned[Name, AnyRecord: (Broker, Topic, Partition, Producer)](RecordClient[Name, AnyRecord]):
    """The client for top-level records, which have no parent record: brokers and topics."""

    @operation
    def list(self) -> Call[Records[AnyRecord]]:
        """Return all records at a single point in time, in the order of their keys."""
        return self._list(None)

    submit_list = submitting(list)


class BrokerFields(TypedDict, total=False):
    """The fields of a broker that can be changed."""

    host: str | None
    port: int | None
    security_protocol: str | None
    rack_id: str | None
    status: str | None


_UNCHANGED: BrokerFields = {"host": None, "port": None, "security_protocol": None, "rack_id": None, "status": None}
"""The defaults for a change of a broker: None leaves a field as it is."""


class Brokers(Unowned[BrokerName, Broker]):
    """The brokers, named by broker_id or uuid."""

    _kind = Kind.BROKER
    _key = BrokerKey

    @operation
    def register(
        self, broker_id: int, host: str, port: int, security_protocol: str = "PLAINTEXT", rack_id: str = ""
    ) -> Call[Broker]:
        """Add a broker with status ALIVE and epoch 0; if the broker_id exists, return that broker unchanged."""
        return _command(RegisterBroker(broker_id, host, port, security_protocol, rack_id))

    submit_register = submitting(register)

    @operation
    def change(self, name: BrokerName, **fields: Unpack[BrokerFields]) -> Call[Broker]:
        """Change some fields of a broker, raise its epoch, and record the change in `Metadata.registration_changes`.

        The fields are host, port, security_protocol, rack_id and status. Missing or None fields stay unchanged.

        Raises
        ------
        NotFound
            There is no such broker.
        """
        return _command(ChangeBroker(BrokerKey(name), **(_UNCHANGED | fields)))

    submit_change = submitting(change)


class Topics(Unowned[str, Topic]):
    """The topics, named by name or uuid."""

    _kind = Kind.TOPIC
    _key = TopicKey

    @operation
    def register(self, name: str) -> Call[Topic]:
        """Add a topic; if the name exists, return that topic."""
        return _command(RegisterTopic(name))

    submit_register = submitting(register)

    @operation
    def change(self, name: str, new_name: str) -> Call[Topic]:
        """Rename a topic. Its uuid and partitions stay the same.

        Raises
        ------
        NotFound
            There is no such topic.
        """
        return _command(ChangeTopic(TopicKey(name), new_name))

    submit_change = submitting(change)


class PartitionFields(TypedDict, total=False):
    """The fields of a partition that are optional when it is registered, apart from its replicas."""

    isr: Sequence[int] | None
    removing_replicas: Sequence[int] | None
    adding_replicas: Sequence[int] | None
    leader: int | None


_LISTS = ("isr", "removing_replicas", "adding_replicas")


class Partitions(RecordClient[PartitionName, Partition]):
    """The partitions, named by (topic, partition_id) or uuid."""

    _kind = Kind.PARTITION
    _key = PartitionKey

    @operation
    def list(self, topic: str | None = None) -> Call[PartitionList]:
        """Return all partitions, or those of a topic."""
        return self._list(None if topic is None else TopicKey(topic))

    submit_list = submitting(list)

    @operation
    def register(
        self, topic: str, partition_id: int, replicas: Sequence[int] = (), **fields: Unpack[PartitionFields]
    ) -> Call[Partition]:
        """Add a partition to a topic; if the partition_id exists, return that partition unchanged.

        Parameters
        ----------
        topic
            The topic's name or uuid.
        partition_id
            A number that is unique within the topic.
        replicas
            The broker_ids of the replicas.
        fields
            Any of isr, removing_replicas, adding_replicas and leader; all are broker_ids. isr defaults to all replicas.
            leader must be in isr, and defaults to the first one in it.
        """
        complete = _complete(fields)
        # In a change, None means "unchanged". A new partition needs an empty list in its place.
        lists: dict[str, Any] = {name: complete[name] or () for name in ("removing_replicas", "adding_replicas")}
        return _command(RegisterPartition(TopicKey(topic), partition_id, tuple(replicas), **(complete | lists)))

    submit_register = submitting(register)

    @operation
    def change(
        self, name: PartitionName, *, replicas: Sequence[int] | None = None, **fields: Unpack[PartitionFields]
    ) -> Call[Partition]:
        """Replace some fields of a partition and raise its epoch. A list is replaced as a whole.

        The fields are those of `register`. A field that is None or missing stays unchanged.

        Raises
        ------
        NotFound
            There is no such partition.
        """
        return _command(ChangePartition(PartitionKey(name), _tuple(replicas), **_complete(fields)))

    submit_change = submitting(change)


def _complete(fields: PartitionFields) -> dict[str, Any]:
    """Return all fields: missing ones as None, lists as tuples."""
    return {"leader": None, **fields, **{name: _tuple(fields.get(name)) for name in _LISTS}}


def _tuple(ids: Any) -> tuple[int, ...] | None:
    return None if ids is None else tuple(ids)


class Producers(RecordClient[ProducerName, Producer]):
    """The producers, named by (broker, producer_id) or uuid."""

    _kind = Kind.PRODUCER
    _key = ProducerKey

    @operation
    def list(self, broker: BrokerName | None = None) -> Call[ProducerList]:
        """Return all producers, or those of a broker."""
        return self._list(None if broker is None else BrokerKey(broker))

    submit_list = submitting(list)

    @operation
    def register(self, broker: BrokerName, producer_id: int) -> Call[Producer]:
        """Add a producer with the epoch of its broker; if the producer_id exists, return that producer unchanged."""
        return _command(RegisterProducer(BrokerKey(broker), producer_id))

    submit_register = submitting(register)

    @operation
    def change(self, name: ProducerName) -> Call[Producer]:
        """Set a producer's epoch to the current epoch of its broker.

        Raises
        ------
        NotFound
            There is no such producer.
        """
        return _command(ChangeProducer(ProducerKey(name)))

    submit_change = submitting(change)


# -- requests ----------------------------------------------------------------------------------------------------------


def _query(query: Query, read: Callable[[bytes], Any]) -> Call[Any]:
    return Call(commands.MACHINE, _encode(query), read, From.LEADER)


def _command(command: Command) -> Call[Any]:
    """Return the call of a command whose result is the record that it registered, changed or deleted."""

    def read(result: bytes) -> Any:
        record = commands.decode_record(result)
        if record is None and isinstance(command, Change | Delete):
            raise missing(command.key)
        return record

    return Call(commands.MACHINE, _encode(command), read)


def missing(key: Key) -> NotFound:
    """Return the error for a record that does not exist."""
    kind = commands.kind_of(key)
    return NotFound(f"{commands.describe_key(key)}: no such {kind}; zraft catalog {kind} list shows all")


def _encode(request: Command | Query) -> bytes:
    """Encode a request; raise InvalidRequest if the catalog would refuse it in any state."""
    _check_numbers(request)
    try:
        encoded = commands.encode(request)
        if isinstance(request, Query):
            commands.decode_query(encoded)
        else:
            commands.check(commands.decode_command(encoded))
    except (msgspec.MsgspecError, TypeError, ValueError, OverflowError) as error:
        raise InvalidRequest(f"invalid catalog request: {_with_field_names(request, str(error))}") from error
    return encoded


def _check_numbers(request: Any, name: str = "") -> None:
    """Raise InvalidRequest, with the name of the field, for a number that msgpack cannot hold."""
    if isinstance(request, int) and not -(1 << 63) <= request < 1 << 63:
        raise InvalidRequest(f"{name} is out of range: it must fit into 64 bits")
    if isinstance(request, msgspec.Struct):
        for field in request.__struct_fields__:
            _check_numbers(getattr(request, field), field)
    elif isinstance(request, tuple):
        for each in request:
            _check_numbers(each, name)


_PATH = re.compile(r"`\$((?:\[\d+\])+)`")
"""Where msgspec found an error: positions in the encoded request, as in `$[1][2]`."""
_STEP = re.compile(r"\[(\d+)\]")


def _with_field_names(request: Any, message: str) -> str:
    """Replace the positions in an error message of msgspec by the names of the fields."""

    def named(path: re.Match[str]) -> str:
        steps = [int(each) for each in _STEP.findall(path[0])]
        return f"`{_field_path(request, steps)}`"

    return _PATH.sub(named, message)


def _field_path(value: Any, steps: list[int]) -> str:
    """Return the dotted field names for a path of positions in the encoded `value`."""
    names = []
    for step in steps:
        if isinstance(value, msgspec.Struct):
            field = value.__struct_fields__[step - 1]  # Position 0 is the tag.
            names.append(field)
            value = getattr(value, field)
        else:
            names.append(str(step))
            value = value[step] if isinstance(value, tuple | list) and step < len(value) else None
    return ".".join(names)


# -- results -----------------------------------------------------------------------------------------------------------


class Pages:
    """Collects the pages of one fetch.

    A change between two pages is contained in a later page. So all pages together are the state at the revision of the
    last.
    """

    def __init__(self, fetch: Fetch) -> None:
        self._fetch = fetch
        self._first_revision: int | None = None
        self._records: dict[str, Record] = {}
        self._deleted: list[Deleted] = []

    def read(self, result: bytes) -> Metadata | NextQuery:
        """Add a page; return the complete result, or the query for the next page."""
        page = commands.decode_page(result)
        if page is None:
            assert self._fetch.owner is not None, "only an owner can be missing"
            raise missing(self._fetch.owner)
        if self._first_revision is None:
            self._first_revision = page.revision
        if not self._fetch.since and page.forgotten > self._first_revision:
            # The catalog has forgotten deletions since the first page, so earlier pages may hold deleted records.
            self._first_revision = None
            self._records.clear()
            return NextQuery(commands.encode(self._fetch))
        self._records |= {record.uuid: record for record in page.records}
        for deleted in page.deleted:
            self._records.pop(deleted.uuid, None)
        if self._fetch.since:
            self._deleted += page.deleted
        if page.until < page.revision:
            return NextQuery(commands.encode(msgspec.structs.replace(self._fetch, after=page.until)))
        return _metadata(page.revision, self._records, self._deleted)


def _records(metadata: Metadata) -> list[Record]:
    return [
        *metadata.brokers,
        *metadata.topics,
        *metadata.partitions,
        *metadata.producers,
        *metadata.registration_changes,
    ]


def _metadata(revision: int, records: dict[str, Record], deleted: list[Deleted]) -> Metadata:
    """Sort `records`, which are given by uuid, into the lists of a `Metadata`."""

    def of[OneKind: Record](kind: type[OneKind]) -> list[OneKind]:
        return [record for record in records.values() if isinstance(record, kind)]

    return Metadata(
        revision,
        sorted(of(Broker), key=lambda broker: broker.broker_id),
        sorted(of(Topic), key=lambda topic: topic.name),
        sorted(of(Partition), key=lambda partition: (partition.topic_uuid, partition.partition_id)),
        sorted(of(Producer), key=lambda producer: (producer.broker_uuid, producer.producer_id)),
        sorted(of(RegistrationChange), key=lambda change: change.revision),
        deleted,
    )
