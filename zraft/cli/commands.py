"""All commands by name. Each is the typer `app` in the module of that name, which is imported when it is used."""

import importlib
from typing import Annotated, Any

import typer

from zraft import __version__
from zraft.cli.common import aliases, mistakes, usage
from zraft.cli.common.options import directory_option
from zraft.cli.common.requirements import check_libzmq
from zraft.cli.common.streams import terminal_size

SECTIONS = {
    "Main commands": {
        "cluster": "Run a cluster on this host, and inject faults.",
        "status": "Show the health of the cluster and of each node.",
        "monitor": "Watch the cluster live.",
        "job": "Run a job on exactly one node, and manage it.",
        "hooks": "Check, inspect and pause leader and follower hooks.",
        "kv": "Read and write the key-value store.",
        "help": "Print a page of the manual, or search the manual.",
    },
    "Locks and data": {
        "lock": "Run CMD while no other host runs one for NAME.",
        "locks": "Show who holds each lock, and who waits for it.",
        "once": "Run CMD unless it has succeeded for NAME before.",
        "fence": "Run CMD unless NAME has seen a higher fencing token.",
        "lease": "Manage leases: keys that expire unless renewed.",
        "machine": "List replicated classes, and call their methods.",
    },
    "Leaders and history": {
        "leader": "Print, follow or change the leader.",
        "leaders": "List all leaders, and why each failover happened.",
        "elections": "List all elections, oldest first.",
        "events": "Print the events that the nodes have recorded.",
        "log": "Print the replicated log, or check it for damage.",
    },
    "Several hosts": {
        "init": "Bootstrap a cluster that other hosts can join.",
        "join": "Join a cluster with a token.",
        "token": "Create, list and revoke join tokens.",
        "member": "Show and change the members of the cluster.",
        "node": "Run a single node.",
        "service": "Run the node of this host under systemd.",
    },
    "Operations": {
        "config": "Show the settings with which the nodes run.",
        "health": "Check that the node of this host works.",
        "verify": "Check that no replica has diverged.",
        "snapshot": "Back up a cluster, and restore it.",
        "gateway": "Serve the live page, REST, metrics and etcd's API.",
        "secret": "Create and change the secret that all nodes share.",
        "key": "Manage client keys of an encrypted cluster.",
    },
    "Tools": {
        "completion": "Print a script that completes commands with Tab.",
        "bench": "Measure throughput and latency.",
        "simulate": "Test zraft in simulated clusters with faults.",
    },
    "Demos": {
        "catalog": "Manage a catalog of brokers, topics and partitions.",
        "escort": "A demo of replicated state: move points on a map.",
    },
}
"""All commands as ``zraft --help`` lists them, so that it need not import their modules."""
NAMES = [name for section in SECTIONS.values() for name in section]
INTERRUPTED = 130
"""The exit code after Ctrl-C: 128 plus the number of SIGINT."""
HTTP_PORT = "2379"
"""The default of ``zraft cluster up --http``: the port of etcd."""


class _Commands(usage.Group):
    """The top-level group, which imports the module of a command only when that command is used."""

    def list_commands(self, ctx: Any) -> list[str]:
        return NAMES

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        if cmd_name not in NAMES:
            return None
        command = _load(cmd_name)
        _add_directory(command)
        return command

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, NAMES))
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, summary in commands.items()])


def is_command(words: list[str]) -> bool:
    """Return whether all the words together name a command or a group, such as ``kv get``."""
    first, *others = words
    if first not in NAMES:
        return False
    command = _load(first)
    for word in others:
        command = getattr(command, "commands", {}).get(word)
    return command is not None


def _load(name: str) -> Any:
    return usage.command_of(importlib.import_module(f"zraft.cli.{name}").app)


def _add_directory(command: Any) -> None:
    """Add ``--dir`` after the ``--config`` of a command and of its subcommands, unless they declare it themselves."""
    options = [each.opts[0] for each in command.params]
    if "--config" in options and "--dir" not in options:
        command.params.insert(options.index("--config") + 1, directory_option())
    for inner in getattr(command, "commands", {}).values():
        _add_directory(inner)


app = typer.Typer(
    cls=_Commands,
    add_completion=False,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    epilog="Exit codes: 0 done; 1 not found, or a condition that is false; 2 usage or configuration; 3 unavailable; "
    "4 outcome unknown; 5 storage failed or damaged, or replicas have diverged; 6 the store is full; 7 access denied.",
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        print(f"zraft {__version__}")
        raise typer.Exit


@app.callback()
def _frame(
    version: Annotated[
        bool,
        typer.Option("--version", "-V", is_eager=True, callback=_print_version, help="Print the version and exit."),
    ] = False,
) -> None:
    """Raft as ZeroMQ actors: failover, locks and replicated data.

    \b
      zraft cluster up --nodes 5 --detach    start a cluster on this host
      zraft monitor                          watch it, in a second terminal
      zraft job set --leader-script start.sh --follower-script stop.sh
                                             set two hooks
      zraft help tutorial                    learn the rest in ten minutes
    """  # noqa: D301 - click keeps the lines of a paragraph that begins with a backspace
    check_libzmq()


def run(arguments: list[str]) -> int:
    """Run the command that `arguments` name; return its exit code.

    Raises
    ------
    ConfigError
        The arguments are wrong.
    BrokenPipeError
        The reader of the output has closed it.
    """
    arguments = _with_port(aliases.expanded(arguments))
    try:
        result = app(arguments, prog_name="zraft", standalone_mode=False, terminal_width=_help_width())
    except usage.CommandLineError as error:
        raise mistakes.usage_error(error, arguments) from error
    except typer.Abort:
        return INTERRUPTED
    except SystemExit as end:
        if isinstance(end.__context__, BrokenPipeError):  # Typer turns it into a plain 1.
            raise BrokenPipeError from end
        raise
    return result if isinstance(result, int) else 0


def _with_port(arguments: list[str]) -> list[str]:
    """Return the arguments with the default port inserted after a ``--http`` that has no value.

    Typer does not support options whose value is optional.
    """
    options_end = [*arguments, "--"].index("--")  # The words after -- belong to the job.
    if arguments[:2] != ["cluster", "up"] or "--http" not in arguments[:options_end]:
        return arguments
    value_at = arguments.index("--http") + 1
    has_port = value_at < len(arguments) and arguments[value_at].isdigit()
    if has_port:
        return arguments
    return [*arguments[:value_at], HTTP_PORT, *arguments[value_at:]]


def _help_width() -> int:
    """Return the width of a help within typer's own bounds. Typer itself would prefer ``COLUMNS`` to the terminal."""
    return max(min(terminal_size().columns, 80) - 2, 50)
