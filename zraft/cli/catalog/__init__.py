"""``zraft catalog``: the commands of the demo catalog.

`broker`, `topic`, `partition` and `producer` have the commands for one kind of record each. `records` has the options
and the output that they share. The two commands here cover the whole catalog.
"""

import json
from typing import Annotated

import typer

from zraft.cli.catalog import broker, partition, producer, topic
from zraft.cli.catalog.records import metadata_as_json, metadata_as_text, print_events
from zraft.cli.common.options import SINCE_HELP, AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.target import client_config
from zraft.client.client import Client

app = typer.Typer(
    help="Manage a catalog of brokers, topics and partitions.", add_completion=False, no_args_is_help=True
)
for _noun, _module in (("broker", broker), ("topic", topic), ("partition", partition), ("producer", producer)):
    app.add_typer(_module.app, name=_noun)


@app.command()
def fetch(
    since: Annotated[int, typer.Option(min=0, metavar="REVISION", help="Only changes after this revision.")] = 0,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print the whole catalog, or its latest changes.

    The output is consistent as of the revision that it shows first.

    To update the JSON of an earlier fetch, pass its revision as --since. Replace each record that has the same uuid,
    and remove those whose uuids are in `deleted`.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        fetched = client.catalog.fetch(since)
    print(json.dumps(metadata_as_json(fetched)) if as_json else "\n".join(metadata_as_text(fetched)))


@app.command()
def events(
    since: Annotated[str | None, typer.Option(metavar="TIME", help=SINCE_HELP)] = None,
    kind: Annotated[
        str | None,
        typer.Option(metavar="KIND", help="Only these records: broker, topic, partition or producer."),
    ] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List changes of the catalog, oldest first.

    The cluster keeps the newest 10,000 registrations, changes and deletions. The times are of the clock of the leader
    at that time, and the same on all nodes.
    """
    oldest_ms = since_ms(since)
    with Client(client_config(config_file), timeout_s=timeout) as client:
        found = client.catalog.events(oldest_ms, kind=kind)
    print_events(found, as_json=as_json)
