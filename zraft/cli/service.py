"""``zraft service unit``: prints a unit of systemd for the node of this machine."""

import math
import os
import pwd
import sys
from pathlib import Path

import typer

from zraft.cli.options import ConfigFile, LocalNode
from zraft.cli.target import load_config, local_node
from zraft.config import Config
from zraft.config.environment import VARIABLES
from zraft.errors import ConfigError
from zraft.raft.types import NodeId

app = typer.Typer(add_completion=False, no_args_is_help=True)

_STOP_MARGIN_S = 10
_UNIT = """\
# Made by zraft service unit. Stop the node if it runs, save this as /etc/systemd/system/zraft.service, and then:
#   systemctl daemon-reload && systemctl enable --now zraft

[Unit]
Description={description}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
# The node is ready once it has read its data. It does not wait for other nodes.
Type=notify
TimeoutStartSec=600
User={user}
WorkingDirectory={directory}
{environment}ExecStart={command}
Restart=always
RestartSec=2

# Only the node gets SIGTERM: it transfers leadership, ends the leader script, and runs the follower script. If it
# crashes, its guard does the last two. SIGTERM to the whole group would cut the follower script short, so that gets a
# harmless signal, and SIGKILL when the time is over.
ExecStop=-/bin/sh -c 'kill -TERM "$$MAINPID"'
KillMode=control-group
KillSignal=SIGCONT
TimeoutStopSec={stop_s}
OOMPolicy=continue

# Each client needs an open file. The guard locks its memory and raises its priority, to end scripts in time.
LimitNOFILE=524288
LimitMEMLOCK=infinity
LimitNICE=-10

[Install]
WantedBy=multi-user.target
"""


@app.callback()
def _service() -> None:
    """Run the node of this machine under systemd."""


@app.command()
def unit(node: LocalNode = None, config_file: ConfigFile = None) -> None:
    """Print a unit of systemd for the node of this machine.

    It names this Python, the configuration, and the variables of zraft that are set now. The node runs as the owner of its data.
    Print it again after a change of the time limits of scripts.
    """
    config = load_config(config_file)
    print(unit_text(config, local_node(config, config_file, node)), end="")


def unit_text(config: Config, node: NodeId | None) -> str:
    """Return the unit for a listed node, or for a replica that is found by a name; raise `ConfigError` if there can be none."""
    variables = {name: os.environ[name] for name in (*VARIABLES, "PYTHONPATH") if os.environ.get(name)}
    variables.pop("ZRAFT_SECURITY_KEY", None)  # All users can read a unit, and a node has no use for it.
    # Variables may have relative paths, and state machines may lie in the working directory.
    directory = Path.cwd() if variables or config.machines else Path(config.path).parent
    words = ["-m", "zraft", "node", "run"]
    words += [] if node is None else ["--id", node]
    words += ["--config", config.path] if config.path else []
    stopping_ms = config.election.timeout_upper_ms + config.hooks.stopping_ms + config.hooks.grace_ms
    return _UNIT.format(
        description=f"zraft node {node}" if node else f"zraft node of {_unquoted(config.discovery.dns or '')}",
        user=_owner(config.storage.directory, config.security.secret_file),
        directory=_unquoted(str(directory)),
        environment="".join(f"Environment={_quoted(f'{name}={value}')}\n" for name, value in variables.items()),
        command=" ".join([_program(sys.executable), *(_quoted(word).replace("$", "$$") for word in words)]),
        stop_s=math.ceil(stopping_ms / 1_000) + _STOP_MARGIN_S,
    )


def _owner(*paths: str | None) -> str:
    """Return the owner of the first path that exists, since the unit is often printed with sudo; or else the present user."""
    uid = next((os.stat(path).st_uid for path in paths if path and os.path.exists(path)), os.getuid())
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def _program(path: str) -> str:
    if any(each in path for each in "\"'\\"):
        raise ConfigError(f"{path}: systemd starts no program with quotes or backslashes in its path; move it")
    return _quoted(path)


def _quoted(word: str) -> str:
    """Return one word of a command line or of ``Environment=``."""
    escaped = "".join(
        each if each.isprintable() and each not in '"\\' else "".join(f"\\x{byte:02x}" for byte in os.fsencode(each))
        for each in word.replace("%", "%%")
    )
    return f'"{escaped}"' if any(each in escaped for each in " '\\") else escaped


def _unquoted(text: str) -> str:
    """Return the value of a setting that knows neither quotes nor escapes."""
    if not text.isprintable() or text.endswith((" ", "\\")):
        raise ConfigError(
            f"{text!r} cannot be written in a unit of systemd; use a name without control characters, and without a blank or backslash at its end"
        )
    return text.replace("%", "%%")
