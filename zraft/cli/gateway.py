"""``zraft gateway``: speaks HTTP for a cluster."""

import getpass
import os
import shlex
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from zraft import named_files
from zraft.admin.observe.roles import resolve_role
from zraft.cli.common.awaited import awaited, awaited_file, has_ended_within, say_waiting
from zraft.cli.common.gateway_options import (
    Advertise,
    Certificate,
    ClientAuthority,
    HttpAccounts,
    Insecure,
    PrivateKey,
    Users,
    place_of,
    url_of,
)
from zraft.cli.common.options import ConfigFile
from zraft.cli.common.requirements import check_file_limit
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config
from zraft.client.transport.own_nodes import use_own_nodes
from zraft.config import Config, accounts
from zraft.config.endpoints import is_loopback
from zraft.config.members import with_members
from zraft.config.places import FILE, LOCK
from zraft.errors import ClusterReplaced, ConfigError, KeyRefused
from zraft.named_files import standard_input
from zraft.supervisor import passed_config
from zraft.supervisor.gateways import SERVING, how_to_install
from zraft.system.parent import die_with_parent
lazy from zraft.gateway import access, server, variables
lazy from zraft.gateway.settings import PORT, Settings
lazy from zraft.gateway.users import hash_password as hashed
lazy from zraft.gateway.waiting_room import WaitingRoom

app = typer.Typer(add_completion=False)
_AGAIN_S = 1.0
"""The pause before a key file that the cluster has refused is read again."""


@app.command()
def gateway(
    *,
    listen: Annotated[str | None, typer.Option(metavar="HOST:PORT", help="Default: 127.0.0.1:2379.")] = None,
    advertise: Advertise = None,
    node: Annotated[
        str | None, typer.Option(metavar="NODE", help="Whose status, health and metrics; default: the leader.")
    ] = None,
    config_file: ConfigFile = None,
    cert: Certificate = None,
    key: PrivateKey = None,
    client_ca: ClientAuthority = None,
    users: Users = None,
    hash_password: Annotated[
        bool, typer.Option("--hash-password", help="Read a password, print its hash for --users, and exit.")
    ] = False,
    http_account: HttpAccounts = None,
    insecure: Insecure = False,
    hide_output: Annotated[
        bool, typer.Option("--hide-output", help="Show no client what the job, the hooks and the health check print.")
    ] = False,
    wait: Annotated[
        bool, typer.Option("--wait", help="Listen at once, and say for what it waits: --config, or the cluster.")
    ] = False,
    supervised: Annotated[int | None, typer.Option(hidden=True)] = None,
    listen_fd: Annotated[int | None, typer.Option(hidden=True)] = None,
) -> None:
    """Speak HTTP for a cluster: a page, etcd's API, metrics.

    It needs the packages of the extra gateway. Without users or client certificates, it trusts only its own account,
    root, and the accounts of --http-account and gateway.accounts. All others get the probes, /version and /metrics.
    """
    # The hidden options are for a supervisor that starts a gateway: its pid, and a socket at which it listens already.
    if supervised is not None:
        die_with_parent(supervised)
    address = None if listen is None else place_of(listen)
    try:
        _ = server  # Its first use imports it, and with it the packages of the extra.
    except ModuleNotFoundError as error:
        raise ConfigError(f"{error.name} is missing; {how_to_install()}") from error
    if hash_password:
        print(hashed(_read_password()))
        return
    check_file_limit()
    from_environment = variables.read(os.environ)
    host, port = address or (from_environment.host or "127.0.0.1", from_environment.port or PORT)
    given = {"--config": config_file, "--listen": listen, "--advertise": advertise, "--node": node}
    given |= {"--cert": cert, "--key": key}
    switches = {"--wait": wait, "--hide-output": hide_output}
    settings = Settings(
        host,
        port,
        None if advertise is None else url_of(advertise),
        node or from_environment.node,
        cert,
        key,
        client_ca,
        users,
        insecure=insecure,
        hides_output=hide_output,
        variables=from_environment,
        accounts=accounts.checked(http_account),
        command=_own_command(given, switches) if supervised is None else _supervisor_command(config_file),
    )
    access.check_protection(settings)  # Before any waiting.
    if settings.checks_accounts and not is_loopback(host):
        print_note("other hosts get only the probes, /version and /metrics; for more, see zraft help gateway")
    if settings.accounts and not settings.checks_accounts:
        print_note(f"{accounts.FLAG} has no effect beside --users, --client-ca or --insecure")
    # With --wait, the port opens before the cluster is found, so that clients learn what the gateway waits for.
    listener = server.listen(settings) if wait else None
    config = awaited(_own_config(config_file)) if listener is None else _awaited_at(listener, settings, config_file)
    if config is None:
        return
    if settings.node is not None:
        settings = replace(settings, node=resolve_role(config, settings.node))
    if unknown := _unknown_url(config, settings.node, settings.advertise):
        print_note(unknown)
    if listen_fd is not None:  # The supervisor listens already.
        listener = socket.socket(fileno=listen_fd)
    raise typer.Exit(server.run(config, settings, lambda url: print(f"{SERVING}{url}", flush=True), listener))


def _own_command(options: Mapping[str, object], switches: Mapping[str, bool]) -> str:
    """Return the command line of a gateway with the options that have a value, and the switches that are on."""
    words = [word for flag, value in options.items() if value is not None for word in (flag, str(value))]
    return shlex.join(["zraft", "gateway", *words, *(flag for flag, is_on in switches.items() if is_on)])


def _supervisor_command(config_file: Path | None) -> str:
    """Return the commands that start a supervisor again, and with it its gateways."""
    assert config_file is not None, "a supervisor names its file"
    is_run_directory = config_file.name == FILE and config_file.with_name(LOCK).exists()
    where = shlex.join(["--dir", str(config_file.parent)] if is_run_directory else ["--config", str(config_file)])
    return f"zraft cluster down {where}; zraft cluster up {where} --detach"


def _own_config(config_file: Path | None) -> Config:
    """Return the settings of the supervisor that has started this gateway, or else those of the file."""
    passed = passed_config.take()
    if passed is None:
        return client_config(config_file)
    config = with_members(passed)
    use_own_nodes(config)
    return config


def _awaited_at(listener: socket.socket, settings: Settings, config_file: Path | None) -> Config | None:
    """Wait for the configuration and the cluster; return None if a signal ends the command first.

    Meanwhile, clients are told what the gateway waits for.
    """
    with WaitingRoom(listener, settings) as room:

        def say(reason: str) -> None:
            room.reason = reason
            say_waiting(reason)

        # Only a regular file that the user has named can be waited for, and read again. The loop ends at a signal.
        while config_file is None or named_files.is_special(config_file) or awaited_file(config_file, say):
            try:
                return awaited(client_config(config_file), say)
            except (KeyRefused, ClusterReplaced) as error:  # Its file may be renewed, as after a restore.
                if config_file is None or named_files.is_special(config_file):
                    raise
                if str(error) != room.reason:
                    say(str(error))
                if has_ended_within(_AGAIN_S):
                    break
    return None


def _unknown_url(config: Config, node: str | None, url: str | None) -> str:
    """Return a note if other nodes and clients do not learn the URL of this gateway; empty if they do."""
    listed_urls = [each.http for each in config.nodes if each.id == node]
    if url is None or config.discovery.dns is not None or not listed_urls or listed_urls == [url]:
        return ""
    return f"others do not learn {url}: make it the http endpoint of {node} in {config.path}"


def _read_password() -> str:
    """Ask for a password on a terminal; else read a line."""
    if standard_input().isatty():
        return getpass.getpass("Password: ")
    return sys.stdin.readline().rstrip("\r\n")
