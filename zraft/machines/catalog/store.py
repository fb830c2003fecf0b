"""The state machine ``catalog``: brokers, topics, partitions and producers, with checks of their references.

Each change goes into three parts: the `Ledger` has the records in the order of their revisions, the `Index` finds them
by key and counts the references to them, and the `Journal` has one event for each revision.
"""

import hashlib
import shlex
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.catalog import commands
from zraft.machines.catalog.changes import Journal, Ledger, command_line_key
from zraft.machines.catalog.commands import (
    Bounds,
    BrokerKey,
    ChangeBroker,
    ChangePartition,
    ChangeProducer,
    ChangeTopic,
    Delete,
    Events,
    Fetch,
    Get,
    Key,
    PartitionKey,
    ProducerKey,
    RegisterBroker,
    RegisterPartition,
    RegisterProducer,
    RegisterTopic,
    TopicKey,
    check,
    check_partition,
    describe_key,
)
from zraft.machines.catalog.records import (
    ALIVE,
    KINDS,
    Broker,
    Kind,
    Partition,
    Producer,
    Record,
    RegistrationChange,
    Topic,
)
from zraft.machines.feature_level import TOPIC_TEXTS
from zraft.machines.machine import Applied
from zraft.machines.quota import Quota
from zraft.raft.types import Ballot, Membership

# All nodes must refuse the same commands, so these two sizes are fixed.
RECORD_BYTES = 800
"""What the quota counts for a record, in addition to its texts."""
BROKER_ID_BYTES = 40
"""What it counts for each broker id in the lists of a partition."""
_DEFAULT_BOUNDS = Bounds()
_encode = commands.encode
_replace = msgspec.structs.replace


class Catalog:
    """The catalog of a cluster; also an `Observer` and `Numbering`.

    `bounds` must be the same on every node. The records also count against the key-value store's `quota`.
    """

    def __init__(self, bounds: Bounds = _DEFAULT_BOUNDS, quota: Quota | None = None) -> None:
        self._bounds = bounds
        self._quota = quota or Quota()
        self._quota.include(lambda: self._index.used_bytes)
        self._ledger = Ledger(bounds)
        self._index = Index()
        self._journal = Journal(bounds.events_max)
        self._verbs: dict[type, Callable[..., Record | None]] = {
            RegisterBroker: self._register_broker,
            RegisterTopic: self._register_topic,
            RegisterPartition: self._register_partition,
            RegisterProducer: self._register_producer,
            ChangeBroker: self._change_broker,
            ChangeTopic: self._change_topic,
            ChangePartition: self._change_partition,
            ChangeProducer: self._change_producer,
            Delete: self._delete,
        }

    @property
    def revision(self) -> int:
        """The revision of the catalog: increases by one with each command that changed something."""
        return self._ledger.revision

    def leader_elected(self, ballot: Ballot, at: Applied) -> None:
        """Use the clock of the new leader for the wall-clock times of events."""
        self._journal.elected(ballot.wall_ms, at.time_ms)

    def membership_changed(self, membership: Membership, at: Applied) -> None:
        """Do nothing: brokers are not nodes."""

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out a `commands.Command`."""
        try:
            decoded = commands.decode_command(command)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a command of catalog") from error
        # Old data: below level 2, a topic has only a simple name.
        check(decoded, only_simple_names=at.feature_level < TOPIC_TEXTS)
        return _encode(self._verbs[type(decoded)](decoded, at))

    # Registering returns the existing record with the key, or a new one.

    def _register_broker(self, command: RegisterBroker, at: Applied) -> Record:
        def new(uuid: str) -> Broker:
            return Broker(
                command.broker_id,
                command.host,
                command.port,
                command.security_protocol,
                command.rack_id,
                ALIVE,
                0,
                uuid,
            )

        return self._register(BrokerKey(command.broker_id), new, self._bounds.brokers_max, at)

    def _register_topic(self, command: RegisterTopic, at: Applied) -> Record:
        return self._register(
            TopicKey(command.name), lambda uuid: Topic(command.name, uuid), self._bounds.topics_max, at
        )

    def _register_partition(self, command: RegisterPartition, at: Applied) -> Record:
        topic = self._find_referenced(command.topic)
        isr = command.replicas if command.isr is None else command.isr

        def new(uuid: str) -> Partition:
            partition = Partition(
                command.partition_id,
                topic.uuid,
                command.replicas,
                isr,
                command.removing_replicas,
                command.adding_replicas,
                _leader(command.leader, None, isr),
                0,
                uuid,
            )
            check_partition(partition)
            return partition

        key = PartitionKey((topic.uuid, command.partition_id))
        return self._register(key, new, self._bounds.partitions_max, at)

    def _register_producer(self, command: RegisterProducer, at: Applied) -> Record:
        broker = self._find_referenced(command.broker)
        assert type(broker) is Broker, "a BrokerKey names a broker"

        def new(uuid: str) -> Producer:
            return Producer(command.producer_id, broker.uuid, broker.epoch, uuid)

        key = ProducerKey((broker.uuid, command.producer_id))
        return self._register(key, new, self._bounds.producers_max, at)

    def _register(self, key: Key, new: Callable[[str], Record], count_max: int, at: Applied) -> Record:
        """Return the record with this key. If there is none, add the one that `new` creates from a uuid."""
        found = self._find(key)
        if found is not None:
            return found
        kind = commands.kind_of(key)
        if self._index.count(kind) >= count_max:
            raise InvalidRequest(f"there are {count_max:,} {kind}s, and no room for more; delete some")
        record = new(derive_uuid(self._ledger.revision + 1, at))
        self._quota.check(_size_of(record))
        self._ledger.revision += 1
        self._ledger.put(record, at.time_ms)
        self._index.add(record)
        self._add_event("register", record, at)
        return record

    def _add_event(self, verb: str, record: Record, at: Applied) -> None:
        """Add the event of the current revision."""
        self._journal.add(self._ledger.revision, verb, record, command_line_key(record, self._ledger.get), at)

    def _find_referenced(self, key: Key) -> Record:
        """Return the topic or broker that a new record refers to; raise `InvalidRequest` if it does not exist."""
        record = self._find(key)
        if record is None:
            kind = commands.kind_of(key)
            raise InvalidRequest(
                f"{describe_key(key)}: no such {kind}; register it first: zraft catalog {kind} register"
            )
        return record

    # Changing returns the changed record, or None if it does not exist.

    def _change_broker(self, command: ChangeBroker, at: Applied) -> Record | None:
        broker = self._find(command.key)
        if type(broker) is not Broker:
            return None
        changed = _replace(broker, **_given(command), epoch=broker.epoch + 1)
        change = RegistrationChange(
            changed.broker_id,
            changed.host,
            changed.port,
            changed.security_protocol,
            changed.rack_id,
            changed.status,
            changed.epoch,
            changed.uuid,
            derive_uuid(self._ledger.revision + 1, at),
            self._ledger.revision + 1,
            at.time_ms,
        )
        self._change(broker, changed, at)
        self._ledger.put(change, at.time_ms)
        return changed

    def _change_topic(self, command: ChangeTopic, at: Applied) -> Record | None:
        topic = self._find(command.key)
        if type(topic) is not Topic or topic.name == command.name:
            return topic
        if self._find(TopicKey(command.name)) is not None:
            raise InvalidRequest(
                f"{describe_key(TopicKey(command.name))} exists already; choose another name, or delete it"
            )
        return self._change(topic, _replace(topic, name=command.name), at)

    def _change_partition(self, command: ChangePartition, at: Applied) -> Record | None:
        partition = self._find(command.key)
        if type(partition) is not Partition:
            return None
        changed = _replace(partition, **_given(command), partition_epoch=partition.partition_epoch + 1)
        changed = _replace(changed, leader=_leader(command.leader, partition.leader, changed.isr))
        check_partition(changed)
        return self._change(partition, changed, at)

    def _change_producer(self, command: ChangeProducer, at: Applied) -> Record | None:
        producer = self._find(command.key)
        if type(producer) is not Producer:
            return None
        broker = self._ledger.get(producer.broker_uuid)
        assert type(broker) is Broker, "a broker that a producer refers to is not deleted"
        if producer.broker_epoch == broker.epoch:
            return producer
        return self._change(producer, _replace(producer, broker_epoch=broker.epoch), at)

    def _change(self, before: Record, after: Record, at: Applied) -> Record:
        """Replace a record in a new revision; return the new record."""
        self._quota.check(_size_of(after) - _size_of(before))
        self._ledger.revision += 1
        self._index.remove(before)
        self._ledger.put(after, at.time_ms)
        self._index.add(after)
        self._add_event("change", after, at)
        return after

    def _delete(self, command: Delete, at: Applied) -> Record | None:
        record = self._find(command.key)
        if record is None:
            return None
        self._refuse_while_referred_to(command.key, record)
        self._ledger.revision += 1
        self._index.remove(record)
        self._ledger.delete(record, at.time_ms)
        self._add_event("delete", record, at)
        return record

    def _refuse_while_referred_to(self, key: Key, record: Record) -> None:
        partitions, producers = self._index.references(record)
        counts = []
        list_commands = []
        if partitions:
            counts.append(f"{partitions:,} partition{'s' if partitions > 1 else ''}")
            if type(record) is Topic:
                flag = f"--topic {shlex.quote(record.name)}"
            else:
                flag = f"--broker-id {_broker_id(record)}"
            list_commands.append(f"zraft catalog partition list {flag}")
        if producers:
            counts.append(f"{producers:,} producer{'s' if producers > 1 else ''}")
            list_commands.append(f"zraft catalog producer list --broker {_broker_id(record)}")
        if counts:
            verb = "refers" if partitions + producers == 1 else "refer"
            raise InvalidRequest(
                f"{describe_key(key)}: {' and '.join(counts)} {verb} to it; delete or change those first"
                f" ({', '.join(list_commands)})"
            )

    # Queries

    def query(self, query: bytes) -> bytes:
        """Answer a `commands.Query`."""
        try:
            decoded = commands.decode_query(query)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a query of catalog") from error
        if type(decoded) is Get:
            return _encode(self._find(decoded.key))
        if type(decoded) is Events:
            return _encode(self._journal.page(decoded))
        assert type(decoded) is Fetch, "a query that the decoder knows and the catalog does not"
        return _encode(self._page(decoded))

    def _page(self, fetch: Fetch) -> commands.Page | None:
        ledger = self._ledger
        after = max(fetch.since, fetch.after)
        for revision in (fetch.since, fetch.after):
            if not 0 <= revision <= ledger.revision:
                raise InvalidRequest(f"revision {revision} is not one that was: the catalog is at {ledger.revision}")
        if 0 < fetch.since < ledger.forgotten:
            raise InvalidRequest(
                f"revision {fetch.since} is too old: deletions up to revision {ledger.forgotten} are forgotten; "
                "fetch everything, and go on from there"
            )
        found = None if fetch.owner is None else self._find(fetch.owner)
        if fetch.owner is not None and found is None:
            return None
        owner = None if found is None else found.uuid
        kind = fetch.kind

        def wanted(record: Record) -> bool:
            return (kind is None or KINDS[type(record)] == kind) and (owner is None or _owner(record) == owner)

        return ledger.page(after, wanted)

    def _find(self, key: Key) -> Record | None:
        uuid = self._index.find(key)
        found = None if uuid is None else self._ledger.get(uuid)
        return found if found is not None and KINDS[type(found)] == commands.kind_of(key) else None

    # Snapshots

    def leap(self, by: int) -> None:
        """Skip `by` revisions; fetches since an earlier one are refused, so clients must fetch everything."""
        self._ledger.leap(by)

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call: events, then records in the order of their last changes."""
        return chain(self._journal.snapshot(), self._ledger.snapshot())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot."""
        remaining = iter(chunks)
        self._journal.restore(remaining)
        self._ledger.restore(remaining)
        self._index = Index()
        for record in self._ledger.records():
            self._index.add(record)


def _size_of(record: Record) -> int:
    """Return what a record counts for the quota.

    Registration changes count nothing: the catalog creates them itself, and limits their number.
    """
    match record:
        case Broker():
            return RECORD_BYTES + len(record.host) + len(record.rack_id or "")
        case Topic():
            return RECORD_BYTES + len(record.name.encode())
        case Partition():
            lists = (record.replicas, record.isr, record.removing_replicas, record.adding_replicas)
            return RECORD_BYTES + BROKER_ID_BYTES * sum(map(len, lists))
    return RECORD_BYTES if type(record) is Producer else 0


def _given(change: ChangeBroker | ChangePartition) -> dict[str, object]:
    """Return the fields that a change sets, by name."""
    fields = msgspec.structs.asdict(change).items()
    return {name: value for name, value in fields if name != "key" and value is not None}


def _leader(wanted: int | None, before: int | None, isr: tuple[int, ...]) -> int | None:
    """Return the leader of a partition: `wanted`, else `before`, else the first in isr; None if isr is empty."""
    if wanted is not None or not isr:
        return wanted
    return isr[0] if before is None else before


def _broker_id(record: Record) -> int:
    assert type(record) is Broker, "partitions and producers refer to topics and brokers alone"
    return record.broker_id


def _owner(record: Record) -> str | None:
    """Return the uuid of the topic or broker to which a record belongs, if any."""
    if type(record) is Partition:
        return record.topic_uuid
    if type(record) is Producer or type(record) is RegistrationChange:
        return record.broker_uuid
    return None


class Index:
    """Finds records by key, and counts the references to them."""

    def __init__(self) -> None:
        self._brokers: dict[int, str] = {}
        self._topics: dict[str, str] = {}
        self._partitions: dict[tuple[str, int], str] = {}
        """By uuid of the topic and partition_id."""
        self._producers: dict[tuple[str, int], str] = {}
        """By uuid of the broker and producer_id."""
        self._partitions_of: Counter[str] = Counter()
        """Number of partitions of each topic, by its uuid."""
        self._partitions_on: Counter[int] = Counter()
        """Number of partitions that name a broker_id in any of their lists."""
        self._producers_of: Counter[str] = Counter()
        """Number of producers of each broker, by its uuid."""
        self.used_bytes = 0
        """What the records count for the quota."""

    def find(self, key: Key) -> str | None:
        """Return the uuid of the record that `key` names, or None; a uuid is returned unchecked, in lower case."""
        match key:
            case BrokerKey(broker):
                return self._broker(broker)
            case TopicKey(topic):
                return self._topic(topic)
            case PartitionKey(str(uuid)) | ProducerKey(str(uuid)):
                return uuid.lower()
            case PartitionKey((topic, number)):
                return self._partitions.get((self._topic(topic), number))
            case ProducerKey((broker, number)):
                return self._producers.get((self._broker(broker) or "", number))
        raise AssertionError(f"no key: {key}")

    def _broker(self, broker: int | str) -> str | None:
        return broker.lower() if isinstance(broker, str) else self._brokers.get(broker)

    def _topic(self, topic: str) -> str:
        # A name never has the form of a uuid, so an unknown name may be one.
        return self._topics.get(topic) or topic.lower()

    def count(self, kind: Kind) -> int:
        """Return the number of records of a kind; not for registration changes, which have no key."""
        match kind:
            case Kind.BROKER:
                return len(self._brokers)
            case Kind.TOPIC:
                return len(self._topics)
            case Kind.PARTITION:
                return len(self._partitions)
            case Kind.PRODUCER:
                return len(self._producers)
        raise AssertionError(f"a {kind} has no key")

    def references(self, record: Record) -> tuple[int, int]:
        """Return the numbers of partitions and of producers that refer to a record."""
        if type(record) is Broker:
            return self._partitions_on[record.broker_id], self._producers_of[record.uuid]
        if type(record) is Topic:
            return self._partitions_of[record.uuid], 0
        return 0, 0

    def add(self, record: Record) -> None:
        """Add a record; to change one, remove the old version first."""
        self.used_bytes += _size_of(record)
        match record:
            case Broker():
                self._brokers[record.broker_id] = record.uuid
            case Topic():
                self._topics[record.name] = record.uuid
            case Partition():
                self._partitions[record.topic_uuid, record.partition_id] = record.uuid
                self._partitions_of[record.topic_uuid] += 1
                self._partitions_on.update(_broker_ids(record))
            case Producer():
                self._producers[record.broker_uuid, record.producer_id] = record.uuid
                self._producers_of[record.broker_uuid] += 1

    def remove(self, record: Record) -> None:
        """Remove a record, given as it was added."""
        self.used_bytes -= _size_of(record)
        match record:
            case Broker():
                del self._brokers[record.broker_id]
            case Topic():
                del self._topics[record.name]
            case Partition():
                del self._partitions[record.topic_uuid, record.partition_id]
                _subtract(self._partitions_of, [record.topic_uuid])
                _subtract(self._partitions_on, _broker_ids(record))
            case Producer():
                del self._producers[record.broker_uuid, record.producer_id]
                _subtract(self._producers_of, [record.broker_uuid])


def _broker_ids(partition: Partition) -> set[int]:
    """Return the ids of all brokers that a partition names; those of isr and leader are also in replicas."""
    return {*partition.replicas, *partition.removing_replicas, *partition.adding_replicas}


def _subtract[Name](counts: Counter[Name], names: Iterable[Name]) -> None:
    """Subtract one from the count of each name, and drop counts of zero to save memory."""
    for name in names:
        counts[name] -= 1
        if not counts[name]:
            del counts[name]


def derive_uuid(revision: int, at: Applied) -> str:
    """Return the uuid of the record that is created at `revision` of the catalog.

    The revision makes it unique in the catalog. The disk ids make it different from those of other clusters: they are
    random ids, chosen when the data directories of the nodes are created.
    """
    disk_ids = sorted(at.membership.disk_ids.items()) if at.membership is not None else []
    digest = bytearray(hashlib.sha256(_encode([revision, at.index, at.term, disk_ids])).digest()[:16])
    # Set version 8 and the variant, for uuids with a custom format (RFC 9562, section 5.8).
    digest[6] = digest[6] & 0x0F | 0x80
    digest[8] = digest[8] & 0x3F | 0x80
    text = digest.hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"
