"""The work of ``zraft node run``. It does not import typer: see `zraft.cli.node_line`.

`run` checks the host, loads the configuration, settles which node this is, and then runs the server. A node is either
listed in the configuration, or is one of several identical replicas that DNS finds. Such a replica takes its id from
its data directory. `supervised` is the pid of the supervisor that has started the node, if any.
"""

import importlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from zraft import config
from zraft.cli.common import streams
from zraft.cli.common.requirements import check_file_limit, check_system
from zraft.cli.common.target import listed_node, load_config, places
from zraft.config.effective import Report, settings_of
from zraft.config.job.job_record import saved_checksum
from zraft.config.machine_list import as_supervised
from zraft.config.plain_text import refuse_plain_text
from zraft.config.socket_place import with_usable_sockets
from zraft.errors import TRY_AGAIN, UNFIT_MACHINE, ConfigError, TemporaryStorageError, UnfitMachine
from zraft.files import never_recreate
from zraft.machines.user.chunks import RestoreFailed
from zraft.system.parent import die_with_parent
lazy from zraft.node import identical, server


def run(
    *,
    node: str | None = None,
    config_file: Path | None = None,
    join: bool = False,
    verbose: bool = False,
    quiet: bool = False,
    log_file: Path | None = None,
    log_json: bool | None = None,
    log_level: str | None = None,
    status_every: float | None = None,
    supervised: int | None = None,
) -> int:
    """Run a node in this process until SIGTERM; return the exit code."""
    streams.reader_wait_s = 1.0  # A full stderr must not keep a failed node from exiting; its log has the error too.
    if supervised is not None:
        die_with_parent(supervised)  # First, because the supervisor may be killed during the start.
        os.environ.pop("NOTIFY_SOCKET", None)  # The service is the supervisor, and that goes on when a node stops.
    check_system()
    check_file_limit()
    level = log_level or ("DEBUG" if verbose else None)
    if node is None and not (
        config_file or os.environ.get("ZRAFT_DISCOVERY_DNS") or any(map(Path.exists, places(None)))
    ):
        raise ConfigError(
            "Missing option '--id', or ZRAFT_DISCOVERY_DNS for identical replicas; see zraft node run --help"
        )
    settings = load_config(config_file, overrides={"log.level": level, "log.json": log_json})
    # If the user deletes these directories while the node runs, it must not make them again.
    never_recreate(os.path.dirname(settings.path), settings.storage.directory)
    if node is not None or settings.discovery.dns is None:
        node = listed_node(settings, config_file, node)
        settings = config.apply_priority(config.apply_join(settings, node) if join else settings, node)
    refuse_plain_text(settings)  # Before any directory is made.
    import_loguru()
    replica_directory = None  # Only for a replica that DNS finds.
    if node is None:
        replica_directory = identical.take_directory(settings)
        node = replica_directory.identity.node
    # A supervisor logs the warnings once for all of its nodes.
    process = server.node_process(settings, node, quiet=quiet, log_file=log_file, warns=supervised is None)
    with _exit_codes_for_supervisor(supervised is not None), process:
        settings = with_usable_sockets(settings, node) if supervised is None else settings
        # The settings that the node will report in its status.
        report = Report(
            settings.path, settings_of(settings, node), supervised is not None, path_checksum=saved_checksum(settings)
        )
        settings = settings if supervised is None else as_supervised(settings)
        if replica_directory is not None:
            code = identical.run(settings, replica_directory, join=join, status_every_s=status_every, report=report)
        else:
            listening = config.listening(settings, node)
            code = server.run(settings, node, listening=listening, status_every_s=status_every, report=report)
    return code


def import_loguru() -> None:
    """Import loguru without its default sink, and without asyncio, which would take a tenth of a node's start."""
    had_variable = "LOGURU_AUTOINIT" in os.environ
    os.environ.setdefault("LOGURU_AUTOINIT", "False")
    sys.set_lazy_imports_filter(lambda _, module, names: any("asyncio" in each for each in (module, *(names or ()))))
    sys.set_lazy_imports("all")  # Now each import that passes the filter is lazy.
    importlib.import_module("loguru")
    sys.set_lazy_imports("normal")
    sys.set_lazy_imports_filter(None)
    if not had_variable:
        del os.environ["LOGURU_AUTOINIT"]  # A job that inherited it would lose its own log.


@contextmanager
def _exit_codes_for_supervisor(is_supervised: bool) -> Iterator[None]:
    """Give an error the exit code by which a supervisor knows whether to start the node again."""
    try:
        yield
    except (TemporaryStorageError, UnfitMachine, RestoreFailed) as error:
        if is_supervised:
            error.exit_code = TRY_AGAIN if isinstance(error, TemporaryStorageError) else UNFIT_MACHINE
        raise
