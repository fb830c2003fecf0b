"""``zraft secret``: makes the secret of the nodes, and changes it in three steps.

A secret is a key *pair*, shown by the fingerprint of its public key. The secret file has one pair, or two during a
change. A node uses the first one, and accepts the others too. So ``add`` appends a new pair, ``switch`` puts it first,
and ``drop`` removes the old one. The file also marks which pair is the new one.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import typer

from zraft import named_files
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import find_config, load_config
from zraft.client.transport.status import ask_all, is_removed, newest
from zraft.config.client_file import set_cluster_keys
from zraft.config.secret import (
    create_secret,
    exposure,
    new_secret_in,
    private_stream,
    read_secret,
    secret_text,
    write_secret,
)
from zraft.errors import ConfigError, Unavailable
from zraft.keys import fingerprint, new_pair, read_key

app = typer.Typer(add_completion=False, no_args_is_help=True)

File = Annotated[
    Path | None, typer.Option("--file", metavar="FILE", readable=False, help="Default: security.secret_file.")
]
Force = Annotated[bool, typer.Option("--force", help="Do not ask the nodes whether the step before is complete.")]


@app.callback()
def _secret() -> None:
    """Make and change the secret that all nodes share.

    To change it without a stop: add, update-clients, switch, drop. See zraft help security.
    """


@app.command()
def create(
    file: Annotated[Path, typer.Argument(metavar="FILE", readable=False, show_default=False)],
    keep: Annotated[bool, typer.Option("--keep", help="Succeed if FILE has a secret already.")] = False,
) -> None:
    """Write a new secret to a file that only you can read.

    An existing file is never replaced. - is standard output.
    """
    if named_files.is_stream(file):
        _send(file, keep=keep)
    elif create_secret(file):
        if warning := exposure(file):
            print_note(warning)
        print(
            f"{file}: secret {fingerprint(read_secret(file)[0].public)};"
            " give all nodes this file as security.secret_file"
        )
    elif keep:
        print(f"{file}: keeping secret {fingerprint(read_secret(file)[0].public)}")
    else:
        raise ConfigError(
            f"{file}: exists already, and stays as it is; to change a secret, begin with zraft secret add"
        )


def _send(stream: Path, *, keep: bool) -> None:
    """Write a new secret to a stream."""
    name = named_files.output_name(stream)
    pair = new_pair()
    if keep:
        raise ConfigError(f"--keep: {name} is no file that could have a secret already; name one, or leave --keep out")
    with private_stream(stream) as write:
        write(secret_text([pair]))
    print(
        f"{name}: secret {fingerprint(pair.public)}; give it to all nodes as security.secret_file",
        file=named_files.report_stream(stream),
    )


@app.command()
def add(file: File = None, config_file: ConfigFile = None) -> None:
    """Round 1: have nodes accept a new secret too."""
    path = _path(file, config_file)
    pairs = read_secret(path)
    if len(pairs) > 1:
        raise ConfigError(
            f"{path}: has {len(pairs)} secrets already; finish that change with zraft secret switch and drop"
        )
    new = new_pair()
    write_secret(path, (*pairs, new), new)
    print(f"{path}: added secret {fingerprint(new.public)}; {_rollout_advice()}")
    print(
        f'then, for the files of clients: zraft secret update-clients FILE... --keys "{pairs[0].public} {new.public}"'
    )


@app.command("update-clients")
def update_clients(
    clients: Annotated[list[Path], typer.Argument(metavar="FILE...", readable=False, show_default=False)],
    keys: Annotated[
        str | None, typer.Option(metavar="TEXT", help="The public keys, on a host without the secret.")
    ] = None,
    file: File = None,
    config_file: ConfigFile = None,
) -> None:
    """Give clients' files the present public keys.

    Their own keys stay. Programs that run read their file again automatically.
    """
    try:
        # An empty --keys is read as one empty key, which is an error.
        public = [*map(read_key, keys.split() or [""])] if keys is not None else None
    except ValueError as error:
        raise ConfigError(f"--keys: {error}; give what zraft secret add has printed") from None
    public = public or [pair.public for pair in read_secret(_path(file, config_file), once=True)]
    set_cluster_keys(clients, public)
    print(f"{', '.join(map(str, clients))}: for the secrets {' and '.join(map(fingerprint, public))}")


@app.command()
def switch(file: File = None, force: Force = False, config_file: ConfigFile = None) -> None:
    """Round 2: have nodes listen with the new secret.

    Clients whose files lack it are shut out.
    """
    path = _path(file, config_file)
    pairs = read_secret(path)
    if len(pairs) == 1:
        raise ConfigError(f"{path}: has only one secret; begin with zraft secret add")
    new = new_secret_in(path) or pairs[-1]
    shown = fingerprint(new.public)
    if not force and new != pairs[0]:
        _check_nodes(config_file, f"accept {shown}", lambda own: shown in own)
    write_secret(path, (new, *(pair for pair in pairs if pair != new)), new)
    print(f"{path}: secret {shown} comes first now; {_rollout_advice()}")


@app.command()
def drop(file: File = None, force: Force = False, config_file: ConfigFile = None) -> None:
    """Round 3: remove the old secret.

    Clients with only the old one are shut out.
    """
    path = _path(file, config_file)
    first, *old = read_secret(path)
    if not old:
        raise ConfigError(f"{path}: has only one secret, so there is none to drop")
    kept = fingerprint(first.public)
    if not force and new_secret_in(path) in old:
        raise ConfigError(
            f"{path}: the new secret is not in use yet; run zraft secret switch, or give it up with --force"
        )
    if not force:
        _check_nodes(config_file, f"listen with {kept}", lambda own: own[0] == kept)
    write_secret(path, (first,))
    print(f"{path}: dropped {' and '.join(fingerprint(pair.public) for pair in old)}, kept {kept}; {_rollout_advice()}")
    print("then run zraft secret update-clients FILE... again, and revoke the keys and tokens that you do not know")


def _path(file: Path | None, config_file: Path | None) -> Path:
    """Return the secret file that the command means."""
    if file is not None:
        return file
    config = load_config(config_file)
    if config.security.secret_file is None:
        raise ConfigError(
            f"{config.path or 'the configuration'}: has no security.secret_file;"
            " run this in the directory of a node, or name the file with --file"
        )
    return Path(config.security.secret_file)


def _check_nodes(config_file: Path | None, what: str, is_done: Callable[[list[str]], bool]) -> None:
    """Raise unless all members answer, and have the secrets of the previous step of the rotation.

    Otherwise this step would split the cluster. `is_done` tests the fingerprints of one node's secrets, and `what`
    describes that test for the error message.
    """
    try:
        _, answers = ask_all(find_config(config_file))
    except ConfigError as error:
        raise ConfigError(
            *error.mistakes, f"so it is unknown whether all nodes {what}; if they do, use --force"
        ) from error
    statuses = {node: each for node, each in answers.items() if each is None or not is_removed(each, answers.values())}
    # The members as the most advanced node knows them; if no node reports any, all nodes that were asked.
    member_names = next(iter(newest(statuses.values())), statuses)
    if silent := [node for node in member_names if statuses.get(node) is None]:
        raise Unavailable(
            f"it is unknown whether {', '.join(silent)} {what}: no answer; start all nodes, or use --force"
        )
    if behind := [node for node, each in statuses.items() if each and not (each.secrets and is_done(each.secrets))]:
        raise ConfigError(f"not all nodes {what} yet; copy the secret file to {', '.join(behind)}, and restart each")


def _rollout_advice() -> str:
    """Return what to do after a step. Replicas usually share their file."""
    if os.environ.get("ZRAFT_DISCOVERY_DNS"):
        return "restart one replica after the other; one that does not share this file needs a copy first"
    return "copy it to all other nodes, and restart one node after the other"
