"""Finds the other clusters that a user may mean, if no option or variable names one.

A command uses the cluster of the run directory by default. But a *checkout* of zraft's repository has a second one,
that of ``config/cluster.yaml``, which its Procfile starts. And the user may be in a subdirectory of the directory that
has the cluster.

Two functions return that configuration in a list of one or none, so that callers can simply loop over it.
"""

import os
import sys
import zlib
from pathlib import Path
from shlex import quote

from zraft import config
from zraft.cli.common.streams import print_note
from zraft.config import Config
from zraft.config.endpoints import is_private
from zraft.config.places import CHECKOUT, FILE, LOCK, run_directory
from zraft.errors import ConfigError
from zraft.text import one_line
lazy from zraft.supervisor.control import listens

_SHIPPED_CHECKSUM = 0xF66BA7B3
"""CRC-32 of the settings in the checkout's file as it is shipped. There is no unedited copy to compare it with."""


def is_named(*options: str | Path | None) -> bool:
    """Return whether an option or a variable says which cluster is meant."""
    return bool(any(options) or os.environ.get("ZRAFT_CONFIG") or os.environ.get("ZRAFT_DIR"))


def other_cluster(settings: Config) -> list[Config]:
    """Return the checkout's configuration in a list; empty if it is missing, invalid, or the file of `settings`."""
    if not (settings.path and CHECKOUT.exists()) or CHECKOUT.samefile(settings.path):
        return []
    return checkout_settings()


def checkout_runs() -> bool:
    """Return whether the checkout's cluster runs, as under the Procfile."""
    return CHECKOUT.exists() and any(map(_runs_here, checkout_settings()))


def checkout_settings() -> list[Config]:
    """Return the checkout's configuration in a list; empty if it is missing or invalid."""
    try:
        return [config.load(CHECKOUT, on_unknown=lambda _: None)]
    except ConfigError:  # It may be the file of another program.
        return []


def note_which(settings: Config, *options: str | Path | None) -> None:
    """Note which cluster a disruptive command acts on, if `options` name none and the checkout's cluster runs too."""
    if not is_named(*options) and any(map(_runs_here, other_cluster(settings))):
        print(
            f"zraft: note: two clusters run here; this command acts on that of {run_directory() / FILE};"
            f" for the other, add --config {CHECKOUT}",
            file=sys.stderr,
            flush=True,
        )


def note_checkout(stopped: str | Path) -> None:
    """Note that a command acts on the checkout's cluster, because that of the file `stopped` is not running."""
    print_note(f"the cluster of {stopped} is not running; using the cluster of {CHECKOUT} instead")


def note_unread_checkout(file: Path) -> None:
    """Say that a start reads `file`, if the user has edited the checkout's file instead."""
    if os.path.isfile(CHECKOUT) and not CHECKOUT.samefile(file) and _is_checkout_edited():
        print(one_line(f"this cluster reads {file}, not {CHECKOUT}"), file=sys.stderr)


def _is_checkout_edited() -> bool:
    try:
        lines = CHECKOUT.read_bytes().splitlines()
    except OSError:
        return True
    settings = [line for line in lines if line and not line.startswith(b"#")]
    return zlib.crc32(b"\n".join(settings)) != _SHIPPED_CHECKSUM


def start_command(settings: Config) -> str:
    """Return the command that starts the cluster of `settings`, and no other one."""
    is_default = os.path.realpath(settings.path) == os.path.realpath(run_directory() / FILE)
    is_client_file = settings.security.key is not None
    if is_default or is_client_file or not os.path.isfile(settings.path):
        return "zraft cluster up"
    file = Path(settings.path)
    # The supervisor's lock file beside the configuration shows that this is a run directory.
    if file.name == FILE and os.path.exists(file.with_name(LOCK)):
        return f"zraft cluster up --dir {quote(str(file.parent))}"
    return f"zraft cluster up --config {quote(settings.path)}"


def _runs_here(settings: Config) -> bool:
    """Return whether a process listens for the supervisor, or for a node that only this host can reach."""
    # `is_private` selects the endpoints that only this host can reach.
    return any(map(listens, (settings.supervisor.control, *filter(is_private, (n.client for n in settings.nodes)))))


def cluster_above() -> str:
    """Return advice for a command in a subdirectory of a cluster's directory; empty if there is no such cluster."""
    for parent in Path.cwd().parents:
        if os.path.exists(file := parent / run_directory() / FILE):
            return f"{parent} has one: go there, or add --dir {quote(os.path.relpath(file.parent))}"
    return ""
