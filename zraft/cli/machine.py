"""``zraft machine``: the replicated classes of a cluster, from the shell.

This process does not load the user's classes. Each machine has a *shell interface*: queries with which a node lists the
methods, encodes a call from JSON, and decodes the answer to JSON.
"""

import json
from typing import Annotated, Any

import msgspec
import typer

from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.target import client_config, unanswered
from zraft.client.client import Client
from zraft.errors import ConfigError, InvalidRequest, OutcomeUnknown, Unavailable, ZraftError
from zraft.machines.replicated.shell import NO_METHOD, Decode, Encode, ListMethods, Outcome, Signature, query_of
from zraft.text import one_line

app = typer.Typer(help="List replicated classes, and call their methods.", add_completion=False, no_args_is_help=True)


@app.command("list")
def list_machines(*, config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """List your state machines and their methods.

    A class with four methods takes only bytes, so it has no methods here.
    """
    config = client_config(config_file)
    with Client(config, timeout_s=timeout) as client:
        status = max(filter(None, client.status().values()), key=lambda each: each.last_applied, default=None)
        if status is None:
            raise unanswered(config)
        # The version in force is that which the cluster has enabled. A machine without one cannot be asked.
        versions = {name: each.in_force for name, each in status.machines.items()}
        methods: dict[str, list[Signature]] = {}
        for name, version in versions.items():
            signatures = _ask(client, name, ListMethods(), list[Signature] | None) if version else None
            methods[name] = signatures or []
    if as_json:
        found = [{"name": name, "version": versions[name], "methods": each} for name, each in methods.items()]
        print(json.dumps(msgspec.to_builtins(found)))
        return
    for name, version in versions.items():
        state = f"version {version}" if version else "not enabled; see zraft status"
        print(f"{name}  {state}")
        for each in methods[name]:
            print(f"  {each.kind:<7}  {one_line(each.name + each.signature)}")


@app.command()
def call(
    name: Annotated[str, typer.Argument(metavar="NAME")],
    method: Annotated[str, typer.Argument(metavar="METHOD")],
    words: Annotated[list[str] | None, typer.Argument(metavar="[ARGUMENT=VALUE]...")] = None,
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: Annotated[bool, typer.Option("--json", help="Changes nothing: the result is always JSON.")] = False,
) -> None:
    """Call a command or query; print the result as JSON.

    As in: zraft machine call jobs add task=resize priority=3

    A value is JSON, or else plain text. Arguments are converted to their annotated types: an object to its dataclass, a
    text to a date or a Decimal.

    Exit code 1: the method has raised an exception that its class declares.
    """
    arguments = _json_object(words or [])
    with Client(client_config(config_file), timeout_s=timeout) as client:
        is_command, request = _encoded(client, name, Encode(method, arguments))
        answer = client.command(name, request) if is_command else client.query(name, request)
        try:
            outcome = _ask(client, name, Decode(method, answer), Outcome)
        except ZraftError as error:
            kind = OutcomeUnknown if is_command else Unavailable
            raise kind(f"{method} was carried out, but its result cannot be shown: {error}") from error
    if outcome.has_raised:
        raise ZraftError(one_line(outcome.text))
    print(outcome.text)


def _ask(client: Client, name: str, asked: ListMethods | Encode | Decode, kind: Any) -> Any:
    """Send a request to the shell interface of the machine `name`; return the answer, decoded as the type `kind`."""
    return client.query(name, query_of(asked), msgspec.msgpack.Decoder(kind).decode)


def _encoded(client: Client, name: str, asked: Encode) -> Any:
    """Return whether a method is a command, and the request that calls it."""
    try:
        return _ask(client, name, asked, tuple[bool, bytes])
    except InvalidRequest as error:
        if NO_METHOD not in str(error):
            raise
        raise InvalidRequest(f"{error}; after an edit of the class, run zraft cluster restart") from error


def _json_object(words: list[str]) -> str:
    """Return the arguments as one object, with each JSON value as it was written."""
    found: dict[str, str] = {}
    for word in words:
        name, equals, text = word.partition("=")
        if not (name and equals) or name in found:
            raise ConfigError(f"{one_line(word)}: write each argument once, as ARGUMENT=VALUE")
        found[name] = _json_value(name, text)
    return "{" + ",".join(f"{json.dumps(name)}:{text}" for name, text in found.items()) + "}"


def _json_value(name: str, text: str) -> str:
    """Return JSON unchanged, and plain text in quotes. Broken JSON must not pass as text."""
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except msgspec.MsgspecError, ValueError, RecursionError:
        if text.lstrip().startswith(("{", "[", '"')):
            advice = f"""text that begins like JSON needs double quotes, as in {name}='"[a]"'"""
            raise ConfigError(one_line(f"{name}: not JSON; {advice}")) from None
        return json.dumps(text)
    return text
