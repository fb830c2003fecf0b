"""What the ``zraft catalog`` commands share: options that name a record, and the output of records as table or JSON.

The user names a record either by positional arguments (*words*), as in ``partition get orders 0``, or by options with
the names of its fields.

A partition or a producer has an *owner*, its topic or its broker. It is named by its uuid, or by a pair: the owner and
its number there. The `Key` types hold such a name, in the form that the catalog takes.
"""

import json
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from zraft.cli.common.target import client_config
from zraft.cli.common.terminal import Line, grid
from zraft.client.catalog import CatalogClient, Metadata, missing
from zraft.client.client import Client
from zraft.errors import ConfigError
from zraft.machines.catalog.commands import BrokerKey, Key, PartitionKey, ProducerKey, TopicKey
from zraft.machines.catalog.records import Broker, Happened, Known, Record, Topic, plain
from zraft.text import iso, one_line

BrokerWord = Annotated[str | None, typer.Argument(metavar="[BROKER]", help="A broker_id or uuid.", show_default=False)]
BrokerId = Annotated[int | None, typer.Option("--broker-id", metavar="ID", help="Number, instead of BROKER.")]
TopicWord = Annotated[str | None, typer.Argument(metavar="[TOPIC]", help="A name or uuid.", show_default=False)]
TopicName = Annotated[str | None, typer.Option("--name", metavar="NAME", help="Name, instead of TOPIC.")]
Uuid = Annotated[str | None, typer.Option("--uuid", metavar="UUID", help="Uuid, instead of any other name.")]
PartitionWords = Annotated[
    list[str] | None,
    typer.Argument(metavar="TOPIC PARTITION_ID | UUID", help="The partition.", show_default=False),
]
ProducerWords = Annotated[
    list[str] | None,
    typer.Argument(metavar="BROKER PRODUCER_ID | UUID", help="The producer.", show_default=False),
]
TopicOption = Annotated[str | None, typer.Option("--topic", "--topic-uuid", metavar="TOPIC", help="A name or uuid.")]
PartitionId = Annotated[int | None, typer.Option("--partition-id", metavar="ID", help="Its number in the topic.")]
BrokerOption = Annotated[
    str | None, typer.Option("--broker", "--broker-id", "--broker-uuid", metavar="BROKER", help="A broker_id or uuid.")
]
ProducerId = Annotated[int | None, typer.Option("--producer-id", metavar="ID", help="Its number at the broker.")]

Names = Mapping[str, str]
"""Names of topics and numbers of brokers, by uuid; tables show them instead of the uuid."""
_OWNERS = {"topic_uuid": "topic", "broker_uuid": "broker"}
"""Fields that refer to another record, and their headers."""
_UUID = re.compile(r"[0-9a-fA-F-]{32,36}")


# -- requests ----------------------------------------------------------------------------------------------------------


def request_one(
    key: Key, ask: Callable[[CatalogClient], Record | None], config_file: Path | None, timeout: float, as_json: bool
) -> None:
    """Print the record that `ask` returns; raise NotFound if it returns None."""
    with Client(client_config(config_file), timeout_s=timeout) as client:
        record = ask(client.catalog)
    if record is None:
        raise missing(key)
    print_record(record, as_json=as_json)


def request_many(
    ask: Callable[[CatalogClient], Sequence[Record]],
    names_of: Callable[[CatalogClient], Names] | None,
    config_file: Path | None,
    timeout: float,
    as_json: bool,
) -> None:
    """Print the records that `ask` returns; a table shows the names that `names_of` returns instead of uuids."""
    with Client(client_config(config_file), timeout_s=timeout) as client:
        records = ask(client.catalog)
        names = {} if as_json or names_of is None else names_of(client.catalog)
    if as_json:
        print(json.dumps([plain(each) for each in records]))
    elif records:
        print("\n".join(_table(records, names)))


# -- output ------------------------------------------------------------------------------------------------------------


def print_record(record: Record, *, as_json: bool) -> None:
    """Print one record, as a JSON object or one field per line."""
    fields = plain(record)
    if as_json:
        print(json.dumps(fields))
        return
    width = max(map(len, fields))
    for name, value in fields.items():
        print(f"{name:<{width}}  {one_line(_text(value))}")


def print_registered(record: Record, given: Mapping[str, object], *, as_json: bool) -> None:
    """Print the result of a registration, and a note if the record existed before with other values.

    `given` has the fields of the command line, with None for those that were left out.
    """
    fields = plain(record)
    differing = [name for name, value in given.items() if value is not None and fields[name] != value]
    if differing:
        noun = type(record).__name__.lower()
        them = "it" if len(differing) == 1 else "them"
        print(
            f"zraft: note: this {noun} was registered before, and its {', '.join(differing)} did not change; "
            f"zraft catalog {noun} change changes {them}",
            file=sys.stderr,
        )
    print(json.dumps(fields) if as_json else fields["uuid"])


def print_events(events: Sequence[Happened], *, as_json: bool) -> None:
    """Print events of the catalog, as a JSON array or as a table."""
    rows = [msgspec.structs.asdict(each) | {"kind": str(each.kind), "time": iso(each.wall_ms)} for each in events]
    if as_json:
        print(json.dumps([{name: value for name, value in row.items() if name != "wall_ms"} for row in rows]))
    elif rows:
        names = ("revision", "time", "term", "verb", "kind", "key")
        lines = [Line(tuple(str(row[name]) for name in names)) for row in rows]
        print("\n".join(grid(list(map(str.upper, names)), lines)))


def metadata_as_json(fetched: Metadata) -> dict[str, Any]:
    """Return the object that ``zraft catalog fetch --json`` prints."""
    # The first field is the revision. Each of the others is a list of records of one kind.
    parts = {name: [plain(each) for each in getattr(fetched, name)] for name in fetched.__struct_fields__[1:]}
    return {"revision": fetched.revision, **parts}


def metadata_as_text(fetched: Metadata) -> Iterator[str]:
    """Yield lines: the revision, and a table for each kind of record."""
    names = names_by_uuid(fetched.brokers, fetched.topics)
    yield f"revision {fetched.revision}"
    # The first field is the revision, which is printed above.
    for part in fetched.__struct_fields__[1:]:
        rows = getattr(fetched, part)
        if rows:
            yield f"\n{part.replace('_', ' ')}"
            yield from _table(rows, names)


def names_by_uuid(brokers: Sequence[Broker], topics: Sequence[Topic]) -> dict[str, str]:
    """Return the numbers of the brokers and the names of the topics, by uuid."""
    return {broker.uuid: str(broker.broker_id) for broker in brokers} | {topic.uuid: topic.name for topic in topics}


def _table(records: Sequence[Known], names: Names) -> list[str]:
    fields = type(records[0]).__struct_fields__
    rows = [Line(tuple(_cell(name, getattr(each, name), names) for name in fields)) for each in records]
    return grid([_header(name) for name in fields], rows)


def _header(field: str) -> str:
    return _OWNERS.get(field, field).upper()


def _cell(field: str, value: object, names: Names) -> str:
    """Return a field's value for a table. A nested record becomes ``name=value`` pairs, and a uuid its name."""
    if isinstance(value, Record):
        cells = ((name, _cell(name, getattr(value, name), names)) for name in value.__struct_fields__)
        return " ".join(f"{_header(name).lower()}={text}" for name, text in cells if name != "uuid")
    return names.get(str(value), str(value)) if field in _OWNERS else _text(value)


def _text(value: object) -> str:
    if isinstance(value, tuple):
        value = ",".join(map(str, value))
    return "-" if value in (None, "") else str(value)


# -- keys from arguments -----------------------------------------------------------------------------------------------


def broker_name(word: str) -> int | str:
    """Return a broker_id if the word is a number, else the word as a uuid."""
    return int(word) if word.isascii() and word.isdecimal() else word


def broker_key(word: str | None, broker_id: int | None, uuid: str | None) -> BrokerKey:
    """Return the key of the broker that the arguments name."""
    named = [each for each in (word, broker_id, uuid) if each is not None]
    if len(named) != 1:
        raise ConfigError("name one broker: by BROKER (a broker_id or uuid), --broker-id or --uuid")
    return BrokerKey(broker_name(str(named[0])) if uuid is None else uuid)


def topic_key(word: str | None, name: str | None, uuid: str | None) -> TopicKey:
    """Return the key of the topic that the arguments name."""
    named = [each for each in (word, name, uuid) if each is not None]
    if len(named) != 1:
        raise ConfigError("name one topic: by TOPIC (a name or uuid), --name or --uuid")
    return TopicKey(named[0])


def partition_key(words: list[str] | None, topic: str | None, number: int | None, uuid: str | None) -> PartitionKey:
    """Return the key of the partition that the arguments name."""
    key = _pair_or_uuid(words or [], (topic, number), uuid)
    if key is None:
        raise ConfigError("name one partition: by TOPIC PARTITION_ID, a uuid, --topic and --partition-id, or --uuid")
    if isinstance(key, str):
        return PartitionKey(key)
    topic_word, number_word = key
    return PartitionKey((topic_word, _number("PARTITION_ID", number_word)))


def producer_key(words: list[str] | None, owner: str | None, number: int | None, uuid: str | None) -> ProducerKey:
    """Return the key of the producer that the arguments name."""
    key = _pair_or_uuid(words or [], (owner, number), uuid)
    if key is None:
        raise ConfigError("name one producer: by BROKER PRODUCER_ID, a uuid, --broker and --producer-id, or --uuid")
    if isinstance(key, str):
        return ProducerKey(key)
    broker_word, number_word = key
    return ProducerKey((broker_name(broker_word), _number("PRODUCER_ID", number_word)))


def _pair_or_uuid(
    words: list[str], flags: tuple[str | None, int | None], uuid: str | None
) -> tuple[str, str] | str | None:
    """Return what words and flags name together: a pair of owner and number, or a uuid.

    Return None unless they name exactly one record. `flags` are the values of the options for the owner and the number.
    """
    owner, number = flags
    if len(words) == 1 and not _UUID.fullmatch(words[0]):
        return None  # The second half of the pair is missing.
    given = [*words, *(flag for flag in (owner, number, uuid) if flag is not None)]
    if uuid is not None or len(words) == 1:
        return str(given[0]) if len(given) == 1 else None
    return (str(given[0]), str(given[1])) if len(given) == 2 else None  # noqa: PLR2004 - a key is a pair


def _number(name: str, word: str) -> int:
    try:
        return int(word)
    except ValueError as error:
        raise ConfigError(f"{name}: must be a number, not {word!r}") from error


def broker_ids(flag: str, text: str | None) -> tuple[int, ...] | None:
    """Return the broker_ids in a list like ``1,2,3``; an empty tuple for empty text, None for None."""
    if text is None:
        return None
    try:
        return tuple(int(each) for each in text.split(",")) if text.strip() else ()
    except ValueError as error:
        raise ConfigError(f"{flag}: must be a list of broker_ids like 1,2,3, not {text!r}") from error
