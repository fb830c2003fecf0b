"""The user's state machines at the start of a cluster: tries their classes, and keeps the choice of ``--machine``."""

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import msgspec

from zraft import config
from zraft.config import Config
from zraft.config.machine_list import Choice, as_supervised, as_variables
from zraft.errors import ConfigError
from zraft.supervisor.node_state import describe_exit
from zraft.supervisor.process import with_own_code

_LOADING_S = 120


def check_machines(
    settings: Config, choice: Choice, environment: Mapping[str, str], *, is_new: bool = False
) -> list[str]:
    """Return the warnings of the configured classes and those of `choice`; raise `ConfigError` if one does not load.

    `choice` has the classes of ``--machine``. Another process loads them all, so that no code of the user runs here. It
    prints warnings if it succeeds, and errors if it fails. If the cluster `is_new`, a class that its leader would
    refuse is an error too.
    """
    settings = as_supervised(choice.added_to(settings))
    if not settings.machines:
        return []
    classes = ", ".join(settings.machines.values())
    try:
        done = subprocess.run(
            [sys.executable, "-m", "zraft.node.load_check"],
            input=json.dumps([msgspec.to_builtins(settings), is_new]).encode(),
            env=with_own_code(environment),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=_LOADING_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise ConfigError(
            f'{classes}: not loaded after {_LOADING_S} s; put what the module runs below if __name__ == "__main__":'
        ) from None
    if done.returncode:
        lines = done.stdout.decode().splitlines() or [
            f"{classes}: cannot be loaded: {describe_exit(done.returncode, '')}"
        ]
        raise ConfigError(*(_blame_option(line, settings, choice) for line in lines))
    return done.stdout.decode().splitlines()


def _blame_option(line: str, settings: Config, choice: Choice) -> str:
    """Return an error line with ``--machine`` as its source, if the machine is from that option and not the file."""
    for name, class_path in choice.machines.items():
        place = f"{settings.origins.get('machines', settings.path)}: machines.{name}: "
        if line.startswith(place):
            return f"--machine {class_path}: {line.removeprefix(place)}"
    return line


def pass_on(file: Path, text: str, choice: Choice, environment: dict[str, str]) -> tuple[str, ...]:
    """Put the state machines into the nodes' environment, if needed; return notes on what is not kept."""
    if not choice.machines:
        return ()
    settings = config.load(file, text=text, env=environment)
    if choice.added_to(settings) != settings:
        environment |= as_variables(choice.added_to(settings))
    kept = config.load(file, text=text, env={}).machines
    return tuple(
        f"note: state machine {name}: {class_path}, for this start only; to keep it, add it to machines in {file}"
        for name, class_path in choice.machines.items()
        if kept.get(name) != class_path
    )


def describe_forgotten(file: Path, choice: Choice) -> tuple[str, ...]:
    """Return a note for each machine that is lost when ``--fresh`` replaces the file."""
    try:
        machines = config.load(file, env={}).machines
    except ConfigError:  # There is none, or that is why it is replaced.
        return ()
    return tuple(
        f"note: the new cluster lacks the state machine {name}; to have it, start with --machine {name}={class_path}"
        for name, class_path in machines.items()
        if class_path not in choice.machines.values()
    )
