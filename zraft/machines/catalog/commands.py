"""Commands and queries of the catalog, the limits that apply to them, and their results, all encoded as msgpack.

===================  ==============================================================
register, any        the record, new or existing
change, any          the record after the change, or nil if it does not exist
delete               the deleted record, or nil if it does not exist
get                  the record, or nil
fetch                a `Page`, or nil if the owner does not exist
events               an `EventsPage`
===================  ==============================================================

An unknown field makes a command invalid, as in every state machine.

`check` refuses commands that no catalog would accept, regardless of its records. The client calls it too, so it sends
few such commands. Its texts depend on the command alone. They use no table of Unicode, since that may differ between
versions of Python.
"""

import re
from collections.abc import Sequence

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.catalog.records import Deleted, Happened, Kind, Partition, Record
from zraft.wire.decoding import lazy_decoder

MACHINE = "catalog"
"""The name under which the catalog is mounted."""
PAGE_RECORDS_MAX = 1_000
"""A `Page` ends with the revision that reaches this many records; the largest records have about 1.3 KiB."""
EVENTS_PER_PAGE_MAX = 1_000
"""Events in one `EventsPage`, about 150 bytes each."""
ID_MAX = (1 << 31) - 1
"""Highest id of a broker or partition."""
PRODUCER_ID_MAX = (1 << 63) - 1
PORT_MAX = (1 << 16) - 1
NAME_CHARS_MAX = 249
"""Bytes in the name of a topic, as UTF-8; the same limit as in Kafka."""
NOT_A_SIMPLE_NAME = f"the name of a topic is 1 to {NAME_CHARS_MAX} of A-Z a-z 0-9 . _ -, and neither . nor .."
"""The refusal of other names below feature level 2."""
HOST_CHARS_MAX = 255
WORD_CHARS_MAX = 64
"""Characters in a security protocol or a status."""
RACK_CHARS_MAX = 255
REPLICAS_MAX = 64
"""Length of each of a partition's lists."""


class Bounds(msgspec.Struct, frozen=True):
    """How much a catalog can hold; must be the same on every node."""

    brokers_max: int = 10_000
    topics_max: int = 50_000
    partitions_max: int = 100_000
    producers_max: int = 100_000
    registration_changes_max: int = 10_000
    """When there are more, the oldest is deleted."""
    deletions_max: int = 10_000
    """When there are more, the oldest is forgotten, and fetches since a revision before it are refused."""
    events_max: int = 10_000
    """When there are more, the oldest is dropped."""


# -- keys --------------------------------------------------------------------------------------------------------------


class BrokerKey(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Names a broker, by broker_id or uuid."""

    broker: int | str


class TopicKey(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Names a topic, by name or uuid."""

    topic: str


class PartitionKey(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Names a partition, by topic (name or uuid) and partition_id, or by uuid."""

    partition: str | tuple[str, int]


class ProducerKey(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3, forbid_unknown_fields=True):
    """Names a producer, by broker (broker_id or uuid) and producer_id, or by uuid."""

    producer: str | tuple[int | str, int]


Key = BrokerKey | TopicKey | PartitionKey | ProducerKey


# -- commands ----------------------------------------------------------------------------------------------------------

# In a change, a field that is None stays as it is.


class RegisterBroker(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Adds a broker."""

    broker_id: int
    host: str
    port: int
    security_protocol: str
    rack_id: str


class ChangeBroker(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Merges fields into a broker's registration and raises its epoch, even if the fields have these values already."""

    key: BrokerKey
    host: str | None
    port: int | None
    security_protocol: str | None
    rack_id: str | None
    status: str | None


class RegisterTopic(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Adds a topic."""

    name: str


class ChangeTopic(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3, forbid_unknown_fields=True):
    """Renames a topic; its uuid and its partitions stay."""

    key: TopicKey
    name: str


class RegisterPartition(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4, forbid_unknown_fields=True):
    """Adds a partition to a topic."""

    topic: TopicKey
    partition_id: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...] | None
    """None means all replicas."""
    removing_replicas: tuple[int, ...]
    adding_replicas: tuple[int, ...]
    leader: int | None
    """None means the first broker in isr."""


class ChangePartition(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5, forbid_unknown_fields=True):
    """Replaces fields of a partition and raises its partition_epoch, even if the fields have these values already.

    Without `leader`, the leader stays. If there is none, the first broker in isr becomes leader.
    """

    key: PartitionKey
    replicas: tuple[int, ...] | None
    isr: tuple[int, ...] | None
    removing_replicas: tuple[int, ...] | None
    adding_replicas: tuple[int, ...] | None
    leader: int | None


class RegisterProducer(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6, forbid_unknown_fields=True):
    """Adds a producer with the current epoch of its broker."""

    broker: BrokerKey
    producer_id: int


class ChangeProducer(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7, forbid_unknown_fields=True):
    """Updates a producer to the current epoch of its broker."""

    key: ProducerKey


class Delete(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8, forbid_unknown_fields=True):
    """Deletes a record; refused while other records refer to it."""

    key: Key


# -- queries and results -----------------------------------------------------------------------------------------------


class Get(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Reads one record."""

    key: Key


class Fetch(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Reads records in the order of their last change, one page at a time.

    A record that changes between two pages comes again in a later page. So all pages together are the state at the
    revision of the last page.
    """

    since: int = 0
    """Only changes after this revision, including deletions; 0 for all records."""
    after: int = 0
    """Only changes after this revision: the `until` of the previous page; 0 for the first page."""
    kind: Kind | None = None
    """Only records of this kind."""
    owner: TopicKey | BrokerKey | None = None
    """Only partitions of this topic, or producers and registration changes of this broker."""


class Events(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Reads events, oldest first, one page at a time."""

    after: int = 0
    """Only events after this revision: that of the last event on the previous page."""
    kind: Kind | None = None
    """Only events of records of this kind."""
    since_ms: int = 0
    """Only events with at least this `Happened.wall_ms`."""


class EventsPage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Events`."""

    events: list[Happened]
    more: bool
    """Whether more events may follow; read them with `after`."""


class Page(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Fetch`."""

    revision: int
    """The revision of the catalog."""
    until: int
    """The last revision on this page; equal to `revision` on the last page."""
    forgotten: int
    """Deletions up to this revision are forgotten."""
    records: list[Record]
    deleted: list[Deleted]


Change = ChangeBroker | ChangeTopic | ChangePartition | ChangeProducer
Register = RegisterBroker | RegisterTopic | RegisterPartition | RegisterProducer
Command = Register | Change | Delete
Query = Get | Fetch | Events

encode = msgspec.msgpack.Encoder().encode
decode_command = lazy_decoder(Command)
decode_query = lazy_decoder(Query)
decode_record = lazy_decoder(Record | None)
decode_events = lazy_decoder(EventsPage)
decode_page = lazy_decoder(Page | None)


# -- text --------------------------------------------------------------------------------------------------------------

_TEXT_SHOWN_MAX = 64
_LIST_SHOWN_MAX = 8
_NOUNS = {
    BrokerKey: Kind.BROKER,
    TopicKey: Kind.TOPIC,
    PartitionKey: Kind.PARTITION,
    ProducerKey: Kind.PRODUCER,
}


def kind_of(key: Key) -> Kind:
    """Return the kind of record that a key names."""
    return _NOUNS[type(key)]


def describe_key(key: Key) -> str:
    """Describe a key on one line: ``broker 1``, ``partition 0 of topic orders``."""
    match key:
        case BrokerKey(broker):
            return f"broker {_shown(broker)}"
        case TopicKey(topic):
            return f"topic {_shown(topic)}"
        case PartitionKey(str(uuid)):
            return f"partition {_shown(uuid)}"
        case ProducerKey(str(uuid)):
            return f"producer {_shown(uuid)}"
        case PartitionKey((topic, number)):
            return f"partition {number} of topic {_shown(topic)}"
        case ProducerKey((broker, number)):
            return f"producer {number} of broker {_shown(broker)}"
    raise AssertionError(f"no key: {key}")


def describe(command: bytes, *, with_values: bool = True) -> str:
    """Describe a command on one line, like ``change broker 1: status=FENCED``; never raises, even for invalid bytes.

    Without values, each field has its size instead.
    """
    try:
        decoded = decode_command(command)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return f"not a command of catalog ({len(command)} B)"
    match decoded:
        case RegisterBroker():
            key: Key = BrokerKey(decoded.broker_id)
        case RegisterTopic():
            return f"register {describe_key(TopicKey(decoded.name))}"
        case RegisterPartition():
            key = PartitionKey((decoded.topic.topic, decoded.partition_id))
        case RegisterProducer():
            key = ProducerKey((decoded.broker.broker, decoded.producer_id))
        case _:
            key = decoded.key
    if type(decoded) is Delete:
        verb = "delete"
    elif isinstance(decoded, Register):
        verb = "register"
    else:
        verb = "change"
    fields = [
        f"{name}={_shown(value)}" if with_values else f"{name}=..({len(msgspec.msgpack.encode(value))} B)"
        for name, value in _given(decoded)
    ]
    return f"{verb} {describe_key(key)}" + (f": {' '.join(fields)}" if fields else "")


def _given(command: Command) -> list[tuple[str, int | str | tuple[int, ...]]]:
    """Return the fields that a command sets, without its key; for a change, including empty values."""
    keys = ("key", "topic", "broker", "broker_id", "partition_id", "producer_id")
    left_out = (None, "", ()) if isinstance(command, Register) else (None,)
    fields = msgspec.structs.asdict(command).items()
    return [(name, value) for name, value in fields if name not in keys and value not in left_out]


def _shown(value: int | str | tuple[int, ...]) -> str:
    if isinstance(value, tuple):
        return ",".join(map(str, value[:_LIST_SHOWN_MAX])) + (".." if len(value) > _LIST_SHOWN_MAX else "")
    text = str(value)
    cut = text[:_TEXT_SHOWN_MAX] + (".." if len(text) > _TEXT_SHOWN_MAX else "")
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in cut)


# -- checks ------------------------------------------------------------------------------------------------------------

_NAME = re.compile(r"[A-Za-z0-9._-]+")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_WORD = re.compile(r"[!-~]+")
_UNSHOWABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


def check(command: Command, *, only_simple_names: bool = False) -> None:
    """Raise InvalidRequest if no catalog would accept `command`.

    `only_simple_names` applies below feature level 2.
    """
    match command:
        case RegisterBroker():
            _check_number("broker_id", command.broker_id, 0, ID_MAX)
            _check_registration(command)
        case ChangeBroker():
            _check_gives_something(command)
            _check_registration(command)
        case RegisterTopic() | ChangeTopic():
            _check_name(command.name, only_simple_names)
        case RegisterPartition():
            _check_number("partition_id", command.partition_id, 0, ID_MAX)
            _check_lists(command)
        case ChangePartition():
            _check_gives_something(command)
            _check_lists(command)
        case RegisterProducer():
            _check_number("producer_id", command.producer_id, 0, PRODUCER_ID_MAX)


def check_partition(partition: Partition) -> None:
    """Raise InvalidRequest if the fields of a partition contradict each other."""
    not_replicas = [each for each in partition.isr if each not in partition.replicas]
    if not_replicas:
        raise InvalidRequest(
            f"isr names {_listed(not_replicas)}, which replicas ({_listed(partition.replicas)}) do not: "
            "a replica in sync must be a replica"
        )
    if partition.leader is not None and partition.leader not in partition.isr:
        raise InvalidRequest(
            f"leader {partition.leader} is not in isr ({_listed(partition.isr)}); "
            "name one that is, or an isr that holds it"
        )
    both = [each for each in partition.adding_replicas if each in partition.removing_replicas]
    if both:
        raise InvalidRequest(f"{_listed(both)} cannot be both in adding_replicas and in removing_replicas")


def is_uuid(text: str) -> bool:
    """Return whether `text` has the form of a uuid, in lower or upper case."""
    return _UUID.fullmatch(text) is not None


def _check_registration(command: RegisterBroker | ChangeBroker) -> None:
    if command.host is not None:
        _check_word("host", command.host, HOST_CHARS_MAX)
    if command.port is not None:
        _check_number("port", command.port, 1, PORT_MAX)
    if command.security_protocol is not None:
        _check_word("security_protocol", command.security_protocol, WORD_CHARS_MAX)
    if command.rack_id is not None and (len(command.rack_id) > RACK_CHARS_MAX or _UNSHOWABLE.search(command.rack_id)):
        raise InvalidRequest(f"a rack_id has at most {RACK_CHARS_MAX} characters, none of them for control")
    if type(command) is ChangeBroker and command.status is not None:
        _check_word("status", command.status, WORD_CHARS_MAX)


def _check_gives_something(change: ChangeBroker | ChangePartition) -> None:
    names = change.__struct_fields__[1:]  # All but the key.
    if all(getattr(change, name) is None for name in names):
        raise InvalidRequest(f"a change of {describe_key(change.key)} names what changes: {', '.join(names)}")


def is_name(text: str) -> bool:
    """Return whether a topic can have this name, unless it looks like a uuid.

    This avoids `str.isprintable`, whose result differs between versions of Python.
    """
    return not _UNSHOWABLE.search(text) and 0 < len(text.encode()) <= NAME_CHARS_MAX and text not in (".", "..")


def is_simple_name(text: str) -> bool:
    """Return whether a topic can have this name at every feature level, unless it looks like a uuid."""
    return is_name(text) and _NAME.fullmatch(text) is not None


def _check_name(name: str, only_simple: bool) -> None:
    if only_simple and not is_simple_name(name):
        raise InvalidRequest(NOT_A_SIMPLE_NAME)
    if not is_name(name):
        raise InvalidRequest(
            f"the name of a topic is 1 to {NAME_CHARS_MAX} bytes of printable text, and neither . nor .."
        )
    if is_uuid(name):
        raise InvalidRequest("the name of a topic must not look like a uuid: get and delete could not tell them apart")


def _check_lists(command: RegisterPartition | ChangePartition) -> None:
    for name in ("replicas", "isr", "removing_replicas", "adding_replicas"):
        ids: tuple[int, ...] | None = getattr(command, name)
        if ids is None:
            continue
        if len(ids) > REPLICAS_MAX:
            raise InvalidRequest(f"{name} names {len(ids):,} brokers; {REPLICAS_MAX} at most")
        for each in ids:
            _check_number(f"a broker_id in {name}", each, 0, ID_MAX)
        twice = sorted({each for each in ids if ids.count(each) > 1})
        if twice:
            raise InvalidRequest(f"{name} names {_listed(twice)} more than once")
    if command.leader is not None:
        _check_number("leader", command.leader, 0, ID_MAX)


def _check_number(name: str, number: int, lowest: int, highest: int) -> None:
    if not lowest <= number <= highest:
        raise InvalidRequest(f"{name} is {number}; it must be {lowest} to {highest}")


def _check_word(name: str, text: str, chars_max: int) -> None:
    if len(text) > chars_max or not _WORD.fullmatch(text):
        raise InvalidRequest(f"{name} must be 1 to {chars_max} visible ASCII characters, without blanks")


def _listed(ids: Sequence[int]) -> str:
    return ",".join(map(str, ids)) or "empty"
