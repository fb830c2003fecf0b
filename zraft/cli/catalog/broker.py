"""``zraft catalog broker``: registers, shows, changes and deletes brokers."""

from typing import Annotated

import typer

from zraft.cli.catalog.records import (
    BrokerId,
    BrokerWord,
    Uuid,
    broker_key,
    print_registered,
    request_many,
    request_one,
)
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config
from zraft.client.client import Client

app = typer.Typer(help="Register, show, change and delete brokers.", add_completion=False, no_args_is_help=True)

Host = Annotated[str | None, typer.Option(metavar="HOST", help="Host on which it listens.")]
Port = Annotated[int | None, typer.Option(metavar="PORT", help="Port on which it listens.")]
SecurityProtocol = Annotated[str | None, typer.Option(metavar="WORD", help="Default: PLAINTEXT.")]
RackId = Annotated[str | None, typer.Option(metavar="TEXT", help="Rack of the broker.")]
Status = Annotated[str | None, typer.Option(metavar="WORD", help="Any word, such as FENCED; at first ALIVE.")]


@app.command()
def register(
    *,
    broker_id: Annotated[int, typer.Option(metavar="ID", help="Its number, 0 or higher.")],
    host: Annotated[str, typer.Option(metavar="HOST", help="Host on which it listens.")],
    port: Annotated[int, typer.Option(metavar="PORT", help="Port on which it listens.")],
    security_protocol: SecurityProtocol = None,
    rack_id: RackId = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Add a broker and print its uuid.

    If there is a broker of this number, the command only prints its uuid.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        record = client.catalog.broker.register(broker_id, host, port, security_protocol or "PLAINTEXT", rack_id or "")
    given = {"host": host, "port": port, "security_protocol": security_protocol, "rack_id": rack_id}
    print_registered(record, given, as_json=as_json)


@app.command()
def get(
    *,
    broker: BrokerWord = None,
    broker_id: BrokerId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print a broker.

    Exit code 1: there is no such broker.
    """
    key = broker_key(broker, broker_id, uuid)
    request_one(key, lambda catalog: catalog.broker.get(key.broker), config_file, timeout, as_json)


@app.command("list")
def list_brokers(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List all brokers, sorted by number."""
    request_many(lambda catalog: catalog.broker.list(), None, config_file, timeout, as_json)


@app.command()
def change(
    *,
    broker: BrokerWord = None,
    broker_id: BrokerId = None,
    uuid: Uuid = None,
    host: Host = None,
    port: Port = None,
    security_protocol: SecurityProtocol = None,
    rack_id: RackId = None,
    status: Status = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Change a broker and print it.

    Fields that are not given stay. The epoch of the broker rises. zraft catalog fetch also shows the change itself.

    Exit code 1: there is no such broker.
    """
    key = broker_key(broker, broker_id, uuid)
    request_one(
        key,
        lambda catalog: catalog.broker.change(
            key.broker, host=host, port=port, security_protocol=security_protocol, rack_id=rack_id, status=status
        ),
        config_file,
        timeout,
        as_json,
    )


@app.command()
def delete(
    *,
    broker: BrokerWord = None,
    broker_id: BrokerId = None,
    uuid: Uuid = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Delete a broker and print it.

    A broker with partitions or producers cannot be deleted.
    """
    key = broker_key(broker, broker_id, uuid)
    request_one(key, lambda catalog: catalog.broker.delete(key.broker), config_file, timeout, as_json)
