"""``zraft service unit``: prints a unit of systemd for the node of this host, or for its gateway."""

import os
import sys
from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from typing import Annotated

import typer

from zraft.admin.observe import drift
from zraft.cli.common import gateway_options as of_gateway
from zraft.cli.common.options import ConfigFile, LocalNode
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import load_config, local_node
from zraft.cli.common.units import job_fields
from zraft.config import Config, accounts, environment
from zraft.config.endpoints import host_of, is_loopback
from zraft.config.job.job_record import JobRecord
from zraft.config.plain_text import refuse_plain_text
from zraft.config.project_paths import Base
from zraft.config.schema import HookCheck, HookProgram, scripts_of
from zraft.config.settings import PROGRAM_KEYS, Layer, read_program
from zraft.config.validation import is_name
from zraft.errors import ConfigError
from zraft.job.checking.job_shell import lost_variables_warning
from zraft.named_files import is_special
from zraft.raft.types import NodeId

app = typer.Typer(add_completion=False, no_args_is_help=True)

_UNIT = """\
# Made by zraft service unit. Stop the node if it runs, save this as /etc/systemd/system/{unit}.service, and then:
#   systemctl daemon-reload && systemctl enable --now {unit}

[Unit]
Description={description}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0
{stop_order}
[Service]
# The node is ready once it has read its data. It does not wait for other nodes.
Type=notify
TimeoutStartSec=600
User={user}
WorkingDirectory={directory}
{environment}ExecStart={command}
ExecReload={reload}
SyslogIdentifier={unit}
Restart=always
RestartSec=2

# Only the node gets SIGTERM: it transfers leadership, stops the job, and runs the follower hook. If it
# crashes, its guard does the last two. SIGTERM to the whole group would cut the follower hook short, so that gets a
# harmless signal, and SIGKILL when the time is over.
ExecStop=-/bin/sh -c 'kill -TERM "$$MAINPID"'
KillMode=control-group
KillSignal=SIGCONT
TimeoutStopSec={stop_s}
OOMPolicy=continue

# Each client needs an open file. The guard locks its memory and raises its priority, to stop the job in time.
LimitNOFILE=524288
LimitMEMLOCK=infinity
LimitNICE=-10
{capabilities}
[Install]
WantedBy=multi-user.target
"""
_GATEWAY_UNIT = """\
# Made by zraft service unit --gateway. Save this as /etc/systemd/system/{unit}-gateway.service, and then:
#   systemctl daemon-reload && systemctl enable --now {unit}-gateway

[Unit]
Description=gateway of the {description}
Wants=network-online.target
After=network-online.target {unit}.service
StartLimitIntervalSec=0

[Service]
Type=exec
User={user}
WorkingDirectory={directory}
{environment}ExecStart={command}
{reload}SyslogIdentifier={unit}-gateway
Restart=always
RestartSec=2
TimeoutStopSec=10
LimitNOFILE=524288

[Install]
WantedBy=multi-user.target
"""
_RELOAD = "ExecReload=/bin/sh -c 'kill -HUP \"$$MAINPID\"'\n"


@app.callback()
def _service() -> None:
    """Run the node of this host under systemd."""


@app.command()
def unit(
    node: LocalNode = None,
    config_file: ConfigFile = None,
    *,
    name: Annotated[
        str | None, typer.Option("--name", metavar="NAME", help="Call the unit zraft-NAME, for a second cluster.")
    ] = None,
    gateway: Annotated[bool, typer.Option("--gateway", help="For its gateway, with the options below.")] = False,
    listen: Annotated[str | None, typer.Option(metavar="HOST:PORT", help="Default: http of the node.")] = None,
    advertise: of_gateway.Advertise = None,
    cert: of_gateway.Certificate = None,
    key: of_gateway.PrivateKey = None,
    client_ca: of_gateway.ClientAuthority = None,
    users: of_gateway.Users = None,
    http_account: of_gateway.HttpAccounts = None,
    insecure: of_gateway.Insecure = False,
) -> None:
    """Print a systemd unit for this host's node or gateway.

    It names this Python, the configuration, and the variables of zraft that are set now. The node runs as the owner of
    its data. Print it again after you add a follower or stop hook, or change the timeouts of hooks.
    """
    if name is not None and (not is_name(name) or name.endswith("gateway")):
        raise ConfigError(f"--name: must be 1 to 64 of A-Z a-z 0-9 . _ -, and not end with gateway; not {name!r}")
    files = {"--cert": cert, "--key": key, "--client-ca": client_ca, "--users": users}
    options = {flag: _file(flag, path) for flag, path in files.items() if path is not None}
    if advertise is not None:
        options["--advertise"] = of_gateway.url_of(advertise)
    if listen is not None:
        options["--listen"] = listen
    trusted = accounts.checked(http_account)
    if not gateway and (options or insecure or trusted):
        flag = next(iter(options), "--insecure" if insecure else accounts.FLAG)
        raise ConfigError(f"{flag} is an option of a gateway; add --gateway")
    config = load_config(config_file)
    own_node = local_node(config, config_file, node)
    if gateway:
        print(gateway_unit_text(config, own_node, options, insecure=insecure, name=name, trusted=trusted), end="")
        return
    refuse_plain_text(config)  # Otherwise systemd would start the node again and again.
    print(unit_text(config, own_node, name), end="")
    for note in _environment_notes(config):
        print_note(note)
    # If the node runs now, note each setting that it has from a variable which the unit will not set.
    if report := drift.local_reports(config, drift.running(config)).get(own_node or ""):
        for option, each in report.settings.items():
            if each.beats_file and not os.environ.get(each.origin):
                print_note(
                    f"{own_node} runs with {option} from {each.origin}, which the unit lacks; put it into {config.path}"
                )


def _environment_notes(config: Config) -> list[str]:
    """Return notes on the variables that the job and its hooks will lack under systemd."""
    inheriting_hooks = [f"hooks.{event}" for event, script in scripts_of(config.hooks).items() if script.inherit_env]
    try:
        # A job of `-- CMD` has a record with its PATH and the names of its variables, so the note can list them.
        if inheriting_hooks and JobRecord.of(config).path is not None:
            return [*filter(None, [lost_variables_warning(config, _unit_variables(), "a start by systemd")])]
    except ValueError as error:
        return [f"cannot tell which variables the job will lack: {error}"]
    unrecorded = (
        f"{', '.join(inheriting_hooks)}: inherit_env passes on the environment of systemd, not that of this shell;"
        " put the job's variables, and its PATH, into an env_file"
    )
    return [unrecorded] if inheriting_hooks else []


def _unit_variables() -> dict[str, str]:
    """Return the variables of this process that a unit sets."""
    variables = {key: os.environ[key] for key in (*environment.VARIABLES, "PYTHONPATH") if os.environ.get(key)}
    variables.pop("ZRAFT_SECURITY_KEY", None)  # All users can read a unit, and a node has no use for it.
    for name, value in variables.items():
        _refuse_hook_env(name, value)
    return variables


def _refuse_hook_env(name: str, value: str) -> None:
    """Raise `ConfigError` if a variable has the `env` of a hook, even if another variable overrides it."""
    for given in environment.options({name: value}, [], []):
        if given.key not in PROGRAM_KEYS:
            continue
        hook = read_program(given.key, value, Layer(name, Base(Path.cwd()), strict=False))
        if hook.mistakes:
            raise ConfigError(*hook.mistakes)
        if isinstance(hook.value, HookProgram | HookCheck) and hook.value.env:
            raise ConfigError(
                f"{name}: has the env of a hook, and all users can read a unit;"
                f" use an env_file, or unset {name} and put {given.key} into the configuration file"
            )


def unit_text(config: Config, node: NodeId | None, name: str | None = None) -> str:
    """Return the systemd unit for a listed node, or for a replica found by DNS; or raise `ConfigError`."""
    words = ["node", "run", *([] if node is None else ["--id", node])]
    reload = _command_line(config, ["job", "reload"])
    return _UNIT.format(reload=reload, **job_fields(config), **_fields(config, node, words, name))


def gateway_unit_text(
    config: Config,
    node: NodeId | None,
    options: dict[str, str],
    *,
    insecure: bool,
    name: str | None = None,
    trusted: Sequence[str] = (),
) -> str:
    """Return the unit for the gateway of a node, with these options; print a note if it will refuse others."""
    url = None if node is None else config.node(node).http
    if url is not None and "--listen" not in options:
        place = url.partition("://")[2]
        url_host = host_of(url)
        is_address = ":" in url_host or url_host.replace(".", "").isdecimal() or is_loopback(url_host)
        # A host name may mean a loopback address on its own host. So for a name, the gateway listens on all interfaces.
        port = place.rpartition(":")[2]
        options = {"--listen": place if is_address else f":{port}", **options}
    # Only the host matters here. Without --listen, the bare port "0" stands in, and gives the default host.
    host, _ = of_gateway.place_of(options.get("--listen", "0"))
    if ("--cert" in options) != ("--key" in options) or ("--client-ca" in options and "--cert" not in options):
        raise ConfigError("TLS needs --cert and --key; give both")
    has_tls = "--cert" in options
    if not (insecure or is_loopback(host) or (has_tls and options.keys() & {"--client-ca", "--users"})):
        what = f"refuse to listen at {host}" if "--users" in options else "give other hosts only the probes and metrics"
        print_note(
            f"this gateway will {what}; for more, print the unit again with --cert, --key and --client-ca or --users,"
            " or with --insecure"
        )
    if url is not None and url.startswith("https:") != has_tls:
        print_note(f"clients are told {url}, and this gateway has {'TLS' if has_tls else 'no --cert'}; change one")
    words = ["gateway", *([] if node is None else ["--node", node]), *chain.from_iterable(options.items())]
    words += accounts.as_flags(trusted)
    reload = _RELOAD if has_tls or "--users" in options else ""
    if insecure:
        words.append("--insecure")
    return _GATEWAY_UNIT.format(reload=reload, **_fields(config, node, words, name))


def _file(option: str, path: Path) -> str:
    """Return the absolute path that an option names; raise `ConfigError` unless it is a regular file."""
    if is_special(path) or not path.exists():
        raise ConfigError(f"{option} {path}: there is no such regular file; a service reads it at each start")
    return str(path.absolute())


def _fields(config: Config, node: NodeId | None, command: list[str], name: str | None) -> dict[str, str]:
    """Return what the units of a node and of its gateway have in common."""
    variables = _unit_variables()
    # Variables may have relative paths, and state machines may lie in the working directory.
    directory = Path.cwd() if variables or config.machines else Path(config.path).parent
    description = f"zraft node {node}" if node else f"zraft node of {_unquoted(config.discovery.dns or '')}"
    return {
        "unit": "zraft" if name is None else f"zraft-{name.removeprefix('zraft-')}",
        "description": description if name is None else f"{description} ({name})",
        "user": _owner(config.storage.directory, config.security.secret_file),
        "directory": _unquoted(str(directory)),
        "environment": "".join(f"Environment={_quoted(f'{key}={value}')}\n" for key, value in variables.items()),
        "command": _command_line(config, command),
    }


def _command_line(config: Config, command: list[str]) -> str:
    """Return a zraft command for this configuration, as a unit has it."""
    words = ["-m", "zraft", *command, *(["--config", config.path] if config.path else [])]
    return " ".join([_program(sys.executable), *(_quoted(word).replace("$", "$$") for word in words)])


def _owner(*paths: str | None) -> str:
    """Return the owner of the first path that exists, or else the current user.

    The owner comes first because the unit is often printed with sudo.
    """
    uid = next((os.stat(path).st_uid for path in paths if path and os.path.exists(path)), os.getuid())
    return accounts.name_of(uid)


def _program(path: str) -> str:
    """Return the program of ``ExecStart=``, quoted; raise `ConfigError` if systemd would refuse its path."""
    if any(each in path for each in "\"'\\"):
        raise ConfigError(f"{path}: systemd starts no program with quotes or backslashes in its path; move it")
    return _quoted(path)


def _quoted(word: str) -> str:
    """Return one word of a command line or of ``Environment=``, escaped and quoted for systemd.

    A percent sign is doubled. Quotes, backslashes and unprintable characters become hexadecimal escapes of their bytes.
    """
    escaped = "".join(
        each if each.isprintable() and each not in '"\\' else "".join(f"\\x{byte:02x}" for byte in os.fsencode(each))
        for each in word.replace("%", "%%")
    )
    return f'"{escaped}"' if any(each in escaped for each in " '\\") else escaped


def _unquoted(text: str) -> str:
    """Return the value of a setting that knows neither quotes nor escapes."""
    if not text.isprintable() or text.endswith((" ", "\\")):
        raise ConfigError(
            f"{text!r} cannot be written in a unit of systemd;"
            " use a name without control characters, and without a blank or backslash at its end"
        )
    return text.replace("%", "%%")
