"""``zraft catalog producer``: registers, shows, changes and deletes producers."""

from typing import Annotated

import typer

from zraft.cli.catalog.records import (
    BrokerOption,
    Names,
    ProducerId,
    ProducerWords,
    Uuid,
    broker_name,
    names_by_uuid,
    print_registered,
    producer_key,
    request_many,
    request_one,
)
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.client.catalog import CatalogClient
from zraft.client.client import Client

app = typer.Typer(help="Register, show, change and delete producers.", add_completion=False, no_args_is_help=True)
_FLAGS = ("--broker", "--broker-id", "--broker-uuid")


@app.command()
def register(
    *,
    broker: Annotated[str, typer.Option(*_FLAGS, metavar="BROKER", help="A broker_id or uuid.")],
    producer_id: Annotated[int, typer.Option(metavar="ID", help="Its number at the broker, 0 or higher.")],
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add a producer and print its uuid.

    It gets the current epoch of its broker. If the broker has a producer of this number, the command only prints its
    uuid.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        record = client.catalog.producer.register(broker_name(broker), producer_id)
    print_registered(record, {}, as_json=as_json)


@app.command()
def get(
    *,
    producer: ProducerWords = None,
    broker: BrokerOption = None,
    producer_id: ProducerId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print a producer.

    Exit code 1: there is no such producer.
    """
    key = producer_key(producer, broker, producer_id, uuid)
    request_one(key, lambda catalog: catalog.producer.get(key.producer), config_file, timeout, as_json)


@app.command("list")
def list_producers(
    *,
    broker: Annotated[
        str | None, typer.Option(*_FLAGS, metavar="BROKER", help="Only producers of this broker.")
    ] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List producers.

    Exit code 1: there is no such broker.
    """
    owner = None if broker is None else broker_name(broker)

    def names_of(catalog: CatalogClient) -> Names:
        return names_by_uuid(catalog.broker.list(), [])

    request_many(lambda catalog: catalog.producer.list(owner), names_of, config_file, timeout, as_json)


@app.command()
def change(
    *,
    producer: ProducerWords = None,
    broker: BrokerOption = None,
    producer_id: ProducerId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Give a producer the current epoch of its broker.

    The command prints the producer. Exit code 1: there is no such producer.
    """
    key = producer_key(producer, broker, producer_id, uuid)
    request_one(key, lambda catalog: catalog.producer.change(key.producer), config_file, timeout, as_json)


@app.command()
def delete(
    *,
    producer: ProducerWords = None,
    broker: BrokerOption = None,
    producer_id: ProducerId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Delete a producer and print it.

    Exit code 1: there is no such producer.
    """
    key = producer_key(producer, broker, producer_id, uuid)
    request_one(key, lambda catalog: catalog.producer.delete(key.producer), config_file, timeout, as_json)
