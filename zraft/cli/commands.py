"""All commands by name, as typer runs them; the module of each is imported when it is used."""

import importlib
import inspect
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any

import typer
import typer.core
import typer.main

from zraft import __version__
from zraft.cli import mistakes
from zraft.cli.arguments import DIRECTORY, Argument, Group, Option, file_of, use_directory
from zraft.cli.requirements import check_libzmq

MODULES = {
    "cluster": "zraft.cli.cluster",
    "status": "zraft.cli.status",
    "monitor": "zraft.cli.monitor",
    "verify": "zraft.cli.verify",
    "leader": "zraft.cli.leader",
    "member": "zraft.cli.member",
    "gateway": "zraft.cli.gateway",
    "node": "zraft.cli.node_command",
    "kv": "zraft.cli.kv",
    "lock": "zraft.cli.lock",
    "lease": "zraft.cli.lease",
    "catalog": "zraft.cli.catalog",
    "log": "zraft.cli.log",
    "snapshot": "zraft.cli.snapshot",
    "leaders": "zraft.cli.leaders",
    "elections": "zraft.cli.elections",
    "events": "zraft.cli.events",
    "hooks": "zraft.cli.hooks",
    "fence": "zraft.cli.fence",
    "help": "zraft.cli.help",
    "bench": "zraft.cli.bench",
    "simulate": "zraft.cli.simulate",
    "escort": "zraft.cli.escort",
    "completion": "zraft.cli.completion",
}
SECTIONS = {
    "Cluster": {
        "cluster": "Run a cluster on this machine, and inject faults.",
        "status": "Show how the cluster is, and the state of its nodes.",
        "monitor": "Watch the cluster live.",
        "verify": "Check that all nodes have the same state.",
        "leader": "Print, follow or change the leader.",
        "member": "Show and change the members of the cluster.",
        "gateway": "Speak HTTP for the cluster: a page, an API, metrics.",
        "node": "Run a single node.",
    },
    "Data": {
        "kv": "Read and write the key-value store.",
        "lock": "Run CMD while no other machine runs one for NAME.",
        "lease": "Delete keys when the program that wrote them is gone.",
        "catalog": "Manage a catalog of brokers, topics and partitions.",
        "log": "Print the replicated log, or check it for damage.",
        "snapshot": "Back up a cluster, and restore it.",
    },
    "History": {
        "leaders": "List all leaders, oldest first.",
        "elections": "List all elections, oldest first.",
        "events": "Print the events that the nodes have recorded.",
    },
    "Scripts": {
        "hooks": "Check, list and pause leader scripts.",
        "fence": "Run CMD if TOKEN is the highest seen for NAME so far.",
    },
    "Learning": {
        "help": "Print a reference page, or the help of a command.",
        "bench": "Measure how fast the cluster answers.",
        "simulate": "Test zraft in simulated clusters with faults.",
        "escort": "Move the formation of the nodes, and show it.",
        "completion": "Print a script that completes commands with Tab.",
    },
}
"""All commands as ``zraft --help`` lists them, so that it need not import their modules."""
_OFTEN_LEFT_OUT = ("cluster", "kv")
"""Groups whose commands people also type without the name of the group, such as ``zraft start``."""
INTERRUPTED = 130
HTTP_PORT = "2379"
"""The default of ``zraft cluster up --http``: the port of etcd."""
# What typer raises about the command line. Newer versions of typer contain a copy of click, so its name is found this way.
_CommandLineError: type[Any] = next(kind for kind in typer.BadParameter.__mro__ if kind.__base__ is Exception)


class _Group(typer.core.TyperGroup):
    """Says which command was meant when it does not know one."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if not args[0].startswith("-") and self.get_command(ctx, args[0]) is None:
            raise mistakes.unknown_command(
                ctx.command_path, args[0], self.list_commands(ctx), self._inner_commands(ctx)
            )
        return super().resolve_command(ctx, args)

    def _inner_commands(self, ctx: Any) -> dict[str, list[str]]:
        return {}


class _Commands(_Group):
    """Imports the module of a command."""

    def list_commands(self, ctx: Any) -> list[str]:
        return list(MODULES)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        if cmd_name not in MODULES:
            return None
        app = app_of(importlib.import_module(MODULES[cmd_name]))
        app.rich_markup_mode = None
        return typer.main.get_command(app)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, MODULES))
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, summary in commands.items()])

    def _inner_commands(self, ctx: Any) -> dict[str, list[str]]:
        return {name: self.get_command(ctx, name).list_commands(ctx) for name in _OFTEN_LEFT_OUT}


def app_of(module: ModuleType) -> typer.Typer:
    """Return the typer application of a command: its own `app`, or one made of its `COMMANDS`."""
    if hasattr(module, "COMMANDS"):
        commands = module.COMMANDS
        made = typer.Typer(add_completion=False, no_args_is_help=isinstance(commands, Group))
        if isinstance(commands, Group):
            made.callback(help=commands.help)(lambda: None)
        for name, command in commands.commands.items() if isinstance(commands, Group) else [(None, commands)]:
            made.command(name)(command)
    else:
        made = module.app
    _describe_for_typer(made)
    return made


def _describe_for_typer(app: typer.Typer) -> None:
    """Replace `Option` and `Argument` in the annotations of all commands by what typer has for them."""
    app.info.cls = _Group
    for command in app.registered_commands:
        assert command.callback is not None, "a command without a function"
        command.callback = _translated(command.callback)
    for group in app.registered_groups:
        assert group.typer_instance is not None, "a group without commands"
        _describe_for_typer(group.typer_instance)


def _translated(command: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that calls `command`, and has a signature that typer understands."""
    known = inspect.signature(command)
    files = {name: file for name, each in known.parameters.items() if (file := file_of(_described(each.annotation)))}

    def run(*arguments: Any, **options: Any) -> Any:
        return command(*arguments, **use_directory(options, files))

    parameters = []
    for each in known.parameters.values():
        parameters.append(each.replace(annotation=_annotation(each.annotation)))
        if each.name in files:
            parameters.append(each.replace(name="directory", annotation=_annotation(Annotated[Path | None, DIRECTORY])))
    run.__name__, run.__doc__ = command.__name__, command.__doc__
    run.__annotations__ = {}
    run.__signature__ = known.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run


def _described(annotation: Any) -> Any:
    return getattr(annotation, "__metadata__", (None,))[0]


def _annotation(annotation: Any) -> Any:
    described = _described(annotation)
    if isinstance(described, Option):
        bounds = {name: getattr(described, name) for name in ("min", "max")}
        known = typer.Option(described.name, metavar=described.metavar, help=described.help, **bounds)
    elif isinstance(described, Argument):
        known = typer.Argument(metavar=described.metavar, help=described.help)
    else:
        return annotation
    return Annotated[annotation.__origin__, known]


app = typer.Typer(
    cls=_Commands,
    add_completion=False,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        print(f"zraft {__version__}")
        raise typer.Exit


@app.callback()
def _frame(
    version: bool = typer.Option(
        False, "--version", is_eager=True, callback=_print_version, help="Print the version and exit."
    ),
) -> None:
    """Raft as ZeroMQ actors: one leader, one log, and scripts that follow them.

    Exit codes: 0 done; 1 not found, or a condition that is false; 2 usage or configuration; 3 unavailable;
    4 outcome unknown; 5 storage failed or damaged, or nodes differ; 6 the store is full.
    """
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
    try:
        result = app(_with_port(arguments), prog_name="zraft", standalone_mode=False)
    except _CommandLineError as error:
        return _usage(error, arguments)
    except typer.Abort:
        return INTERRUPTED
    except SystemExit as end:
        if isinstance(end.__context__, BrokenPipeError):  # Typer turns it into a plain 1.
            raise BrokenPipeError from end
        raise
    return result if isinstance(result, int) else 0


def _with_port(arguments: list[str]) -> list[str]:
    """Return the arguments with the default port after ``--http``, whose value can be left out. Typer knows no such options."""
    if arguments[:2] != ["cluster", "up"] or "--http" not in arguments:
        return arguments
    at = arguments.index("--http") + 1
    return (
        arguments
        if arguments[at : at + 1] and arguments[at].isdigit()
        else [*arguments[:at], HTTP_PORT, *arguments[at:]]
    )


def _usage(error: Any, arguments: list[str]) -> int:
    if type(error).__name__ == "NoArgsIsHelpError":
        error.show()
        return int(error.exit_code)
    raise mistakes.usage_error(error, arguments) from error
