"""Entry point of the `zraft` command: runs the command that is named, and turns its errors into one line and an exit code.

Errors for users are subclasses of `ZraftError`; each class has its exit code. Tracebacks are shown only with ZRAFT_DEBUG=1.
"""

import errno
import gc
import importlib
import os
import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from zraft.cli import streams
from zraft.cli.arguments import Group, parse
from zraft.cli.requirements import check_libzmq, check_python
from zraft.errors import ZraftError

__all__ = ["run"]

_INTERRUPTED = 130
_BROKEN_PIPE = 141
_UNWRITABLE = 5
"""The command was carried out, but its output could not be written."""
_READER_S = 1.0
"""How long a node that ends waits for the reader of its standard error."""
_WITHOUT_TYPER = {name: f"zraft.cli.{name}" for name in ("kv", "fence", "leader", "status")}
"""Commands that scripts call often. Without typer they start in half the time."""


def run() -> None:
    """Run the command line of this process and exit."""
    output = streams.prepare()
    try:
        code = _guarded(sys.argv[1:], output)
    except SystemExit as leaving:  # As after --help, whose output must be checked too.
        code = int(leaving.code or 0)
    with suppress(OSError):  # `output` keeps the error.
        sys.stdout.flush()
    for name in ("zraft.wire.names", "zraft.wire.addressing"):  # Not imported, since many commands need no sockets.
        if module := sys.modules.get(name):
            _say("\n".join(module.failures()))
    if output.failure is not None:
        code = _unheard(output.failure)
    if code in (_BROKEN_PIPE, _UNWRITABLE):
        # The interpreter flushes once more at exit, and would complain.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    if sys.argv[1:2] and sys.argv[1] in _WITHOUT_TYPER:
        with suppress(OSError):
            sys.stderr.flush()
        os._exit(code)  # Clearing up all modules takes a seventh of the time of such a command, for nothing.
    sys.exit(code)


def _guarded(arguments: list[str], output: streams.WholeOutput) -> int:
    """Run the command; print errors to stderr, and return the exit code."""
    try:
        check_python()
        return _dispatch(arguments)
    except ZraftError as error:
        _say(str(error))
        return error.exit_code
    except KeyboardInterrupt:
        return _INTERRUPTED
    except OSError as error:
        if error is output.failure:
            return _UNWRITABLE
        stdout_is_full = error.errno == errno.ENOSPC and error.filename is None
        return _unheard(error) if isinstance(error, BrokenPipeError) or stdout_is_full else _unexpected(error)
    except Exception as error:  # noqa: BLE001 - the outermost frame
        return _unexpected(error)


def _dispatch(arguments: list[str]) -> int:
    if arguments[:2] == ["node", "run"]:
        # Without typer, which takes a tenth of a second: five nodes start at once, and again after each crash.
        with _quick_imports():
            from zraft.cli.node import run_node  # noqa: PLC0415

        return run_node(arguments[2:])
    code = _run_without_typer(arguments)
    if code is not None:
        return code
    from zraft.cli import commands  # noqa: PLC0415

    return commands.run(arguments)


def _run_without_typer(arguments: list[str]) -> int | None:
    """Run one of the commands that do without typer; None if it is another one, or its arguments need typer."""
    if not arguments or arguments[0] not in _WITHOUT_TYPER:
        return None
    with _quick_imports():
        command, words = importlib.import_module(_WITHOUT_TYPER[arguments[0]]).COMMANDS, arguments[1:]
    if isinstance(command, Group):
        if not words or words[0] not in command.commands:
            return None
        command, words = command.commands[words[0]], words[1:]
    values = parse(command, words)
    if values is None:
        return None
    check_libzmq()
    return command(**values) or 0


@contextmanager
def _quick_imports() -> Iterator[None]:
    """Import modules in less time: without garbage collection, and without typing_extensions.

    Modules create thousands of objects that all stay, so the collector scans them in vain. msgspec uses typing_extensions only if it is
    installed, and importing that takes a third as long as importing msgspec, yaml and zmq. Commands with typer import it later.
    """
    modules: dict[str, Any] = sys.modules
    modules.setdefault("typing_extensions", None)  # To `import`, None means that the module is missing.
    gc.disable()
    try:
        yield
    finally:
        if modules["typing_extensions"] is None:
            del modules["typing_extensions"]
        gc.enable()


def _unheard(error: OSError) -> int:
    """Return the exit code for a standard output that cannot be written; a closed pipe is no error worth a message."""
    if isinstance(error, BrokenPipeError):
        return _BROKEN_PIPE
    _say(f"the command was carried out, but its output cannot be written to standard output: {error.strerror}")
    return _UNWRITABLE


def _shortage(error: Exception) -> str:
    """Return what a machine lacks, with the cure, if that is why the system has refused something; else empty."""
    number = getattr(error, "errno", None)
    if "can't start new thread" in str(error) or (number == errno.EAGAIN and isinstance(error, BlockingIOError)):
        return "the limit of processes and threads is reached; raise it: ulimit -u, or TasksMax= of systemd"
    if number in (errno.EMFILE, errno.ENFILE):
        return "the limit of open files is reached; raise it: ulimit -Hn, or LimitNOFILE= of systemd"
    return ""


def _unexpected(error: Exception) -> int:
    import traceback  # noqa: PLC0415 - only errors need it

    if os.environ.get("ZRAFT_DEBUG"):
        traceback.print_exception(error)
    if shortage := _shortage(error):
        _say(shortage)
        return 1
    frames = traceback.extract_tb(error.__traceback__)
    where = f" ({os.path.basename(frames[-1].filename)}, line {frames[-1].lineno})" if frames else ""
    text = " ".join(str(error).split())
    _say(f"internal error: {type(error).__name__}: {text}{where}; ZRAFT_DEBUG=1 shows all of it")
    return 1


def _say(text: str) -> None:
    with suppress(OSError):  # If standard error cannot be written, the exit code still tells what happened.
        for line in text.splitlines():
            if sys.argv[1:3] == ["node", "run"] and not select.select([], [2], [], _READER_S)[1]:
                return  # A node must exit to be started again. Its log has the line too.
            print(f"zraft: {line}", file=sys.stderr)
