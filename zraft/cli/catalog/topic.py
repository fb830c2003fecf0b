"""``zraft catalog topic``: registers, shows, renames and deletes topics."""

from typing import Annotated

import typer

from zraft.cli.catalog.records import (
    TopicName,
    TopicWord,
    Uuid,
    print_registered,
    request_many,
    request_one,
    topic_key,
)
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.client.client import Client

app = typer.Typer(help="Register, show, rename and delete topics.", add_completion=False, no_args_is_help=True)


@app.command()
def register(
    *,
    name: Annotated[str, typer.Option(metavar="NAME", help="Printable text of 1 to 249 bytes.")],
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add a topic and print its uuid.

    If there is a topic of this name, the command only prints its uuid.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        record = client.catalog.topic.register(name)
    print_registered(record, {}, as_json=as_json)


@app.command()
def get(
    *,
    topic: TopicWord = None,
    name: TopicName = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print a topic.

    Exit code 1: there is no such topic.
    """
    key = topic_key(topic, name, uuid)
    request_one(key, lambda catalog: catalog.topic.get(key.topic), config_file, timeout, as_json)


@app.command("list")
def list_topics(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List all topics, sorted by name."""
    request_many(lambda catalog: catalog.topic.list(), None, config_file, timeout, as_json)


@app.command()
def change(
    *,
    name: Annotated[str, typer.Option(metavar="NAME", help="The new name.")],
    topic: TopicWord = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Rename a topic and print it.

    Its uuid and partitions stay. Exit code 1: there is no such topic.
    """
    key = topic_key(topic, None, uuid)
    request_one(key, lambda catalog: catalog.topic.change(key.topic, name), config_file, timeout, as_json)


@app.command()
def delete(
    *,
    topic: TopicWord = None,
    name: TopicName = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Delete a topic and print it.

    A topic with partitions cannot be deleted.
    """
    key = topic_key(topic, name, uuid)
    request_one(key, lambda catalog: catalog.topic.delete(key.topic), config_file, timeout, as_json)
