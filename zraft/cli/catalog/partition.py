"""``zraft catalog partition``: registers, shows, changes and deletes partitions."""

from typing import Annotated

import typer

from zraft.cli.catalog.records import (
    Names,
    PartitionId,
    PartitionWords,
    TopicOption,
    Uuid,
    broker_ids,
    names_by_uuid,
    partition_key,
    print_registered,
    request_many,
    request_one,
)
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.client.catalog import CatalogClient
from zraft.client.client import Client
from zraft.machines.catalog.records import Partition

app = typer.Typer(help="Register, show, change and delete partitions.", add_completion=False, no_args_is_help=True)

Replicas = Annotated[str | None, typer.Option(metavar="IDS", help="broker_ids, as 1,2,3; they need not be registered.")]
Isr = Annotated[str | None, typer.Option(metavar="IDS", help="Replicas that are in sync.")]
Removing = Annotated[
    str | None, typer.Option("--removing-replicas", metavar="IDS", help="Replicas that are being removed.")
]
Adding = Annotated[str | None, typer.Option("--adding-replicas", metavar="IDS", help="Replicas that are being added.")]
Leader = Annotated[int | None, typer.Option(metavar="ID", help="The leader, one of the replicas in sync.")]


@app.command()
def register(
    *,
    topic: Annotated[str, typer.Option("--topic", "--topic-uuid", metavar="TOPIC", help="A name or uuid.")],
    partition_id: Annotated[int, typer.Option(metavar="ID", help="Its number in the topic, 0 or higher.")],
    replicas: Replicas = None,
    isr: Isr = None,
    removing: Removing = None,
    adding: Adding = None,
    leader: Leader = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add a partition to a topic and print its uuid.

    If the topic has a partition of this number, the command only prints its uuid. By default all replicas are in
    sync, and the first replica in sync is the leader.
    """
    # The fields that the user has given; None for those left out. A note says if an existing record differs.
    given = {
        "replicas": broker_ids("--replicas", replicas),
        "isr": broker_ids("--isr", isr),
        "removing_replicas": broker_ids("--removing-replicas", removing),
        "adding_replicas": broker_ids("--adding-replicas", adding),
    }
    with Client(client_config(config_file), timeout_s=timeout) as client:
        record = client.catalog.partition.register(
            topic,
            partition_id,
            given["replicas"] or (),
            isr=given["isr"],
            removing_replicas=given["removing_replicas"] or (),
            adding_replicas=given["adding_replicas"] or (),
            leader=leader,
        )
    print_registered(record, given | {"leader": leader}, as_json=as_json)


@app.command()
def get(
    *,
    partition: PartitionWords = None,
    topic: TopicOption = None,
    partition_id: PartitionId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print a partition.

    Exit code 1: there is no such partition.
    """
    key = partition_key(partition, topic, partition_id, uuid)
    request_one(key, lambda catalog: catalog.partition.get(key.partition), config_file, timeout, as_json)


@app.command("list")
def list_partitions(
    *,
    topic: Annotated[
        str | None, typer.Option("--topic", "--topic-uuid", metavar="TOPIC", help="Only partitions of this topic.")
    ] = None,
    broker_id: Annotated[int | None, typer.Option(metavar="ID", help="Only partitions with this broker.")] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List partitions.

    Exit code 1: there is no such topic.
    """

    def wanted(each: Partition) -> bool:
        return broker_id is None or broker_id in (*each.replicas, *each.removing_replicas, *each.adding_replicas)

    def names_of(catalog: CatalogClient) -> Names:
        return names_by_uuid([], catalog.topic.list())

    request_many(
        lambda catalog: list(filter(wanted, catalog.partition.list(topic))), names_of, config_file, timeout, as_json
    )


@app.command()
def change(
    *,
    partition: PartitionWords = None,
    topic: TopicOption = None,
    partition_id: PartitionId = None,
    uuid: Uuid = None,
    replicas: Replicas = None,
    isr: Isr = None,
    removing: Removing = None,
    adding: Adding = None,
    leader: Leader = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Change a partition and print it.

    Each list is replaced as a whole; '' is the empty list. Other fields stay. The epoch of the partition rises.

    Exit code 1: there is no such partition.
    """
    key = partition_key(partition, topic, partition_id, uuid)
    request_one(
        key,
        lambda catalog: catalog.partition.change(
            key.partition,
            replicas=broker_ids("--replicas", replicas),
            isr=broker_ids("--isr", isr),
            removing_replicas=broker_ids("--removing-replicas", removing),
            adding_replicas=broker_ids("--adding-replicas", adding),
            leader=leader,
        ),
        config_file,
        timeout,
        as_json,
    )


@app.command()
def delete(
    *,
    partition: PartitionWords = None,
    topic: TopicOption = None,
    partition_id: PartitionId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Delete a partition and print it.

    Exit code 1: there is no such partition.
    """
    key = partition_key(partition, topic, partition_id, uuid)
    request_one(key, lambda catalog: catalog.partition.delete(key.partition), config_file, timeout, as_json)
