"""Reads the option ``--machine``, and adds its state machines to a configuration. Comments are preserved."""

import json
import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from importlib.machinery import PathFinder
from pathlib import Path
from typing import NamedTuple

import msgspec

from zraft.config.edit import with_option
from zraft.config.environment import MACHINES
from zraft.config.loading import load
from zraft.config.project_paths import LOST, FileBase
from zraft.config.schema import Config, Modules
from zraft.config.settings import CLASS_PATH, MACHINE_NAME
from zraft.errors import ConfigError


class Choice(NamedTuple):
    """State machines that a command adds to those of a configuration."""

    machines: Mapping[str, str] = frozendict()
    """The class of each, by name."""
    directories: tuple[str, ...] = ()
    """Where their modules are, unless they are installed."""

    @classmethod
    def of(cls, words: Iterable[str] | None) -> Choice:
        """Return what the values of ``--machine`` say; raise `ConfigError` if one is invalid."""
        machines: dict[str, str] = {}
        directories: list[str] = []
        for word in words or ():
            name, class_path, directory = _read_word(word)
            if machines.setdefault(name, class_path) != class_path:
                raise ConfigError(
                    f"--machine {word}: {machines[name]} has the name {name} too;"
                    f" give one another, as in NAME={class_path}"
                )
            directories += _if_there(class_path, directory)
        return cls(machines, _unique(directories))

    def after(self, machines: Mapping[str, str], directories: Iterable[str]) -> Choice:
        """Return this choice added to other `machines` and `directories`. If a name is in both, this choice wins."""
        return Choice({**machines, **self.machines}, _unique((*self.directories, *directories)))

    def added_to(self, config: Config) -> Config:
        """Return the configuration with these machines."""
        # A directory below `LOST` belongs to a project that cannot be found. Newly given directories replace those.
        is_given_again = bool(self.directories)
        kept = [each for each in config.modules.path if not (is_given_again and each.startswith(LOST))]
        both = self.after(config.machines, kept)
        return msgspec.structs.replace(config, machines=dict(both.machines), modules=Modules(both.directories))

    def written_in(self, file: Path, text: str) -> str | None:
        """Return `text`, the valid content of `file`, with these machines; None if its layout does not allow that."""
        before = load(file, text=text, env={})
        wanted = self.added_to(before)
        try:
            for name, class_path in wanted.machines.items():
                text = with_option(text, "machines", name, class_path)
            if wanted.modules != before.modules:
                path = [*map(FileBase(file).saved_directory, wanted.modules.path)]
                text = with_option(text, "modules", "path", path)
            after = load(file, text=text, env={})
        except ConfigError:
            return None
        return text if msgspec.structs.replace(after, warnings=wanted.warnings) == wanted else None

    def written_in_new(self, file: Path, text: str) -> str:
        """Do the same for a text that zraft has generated; raise `ConfigError` if that is not possible."""
        written = self.written_in(file, text) if self.machines else text
        if written is None:
            raise ConfigError(
                f"--machine: {file} cannot name {', '.join(map(ascii, self.directories))}; move the module"
            )
        return written


def as_variables(config: Config) -> dict[str, str]:
    """Return the variables that give another configuration the machines of this one."""
    return {
        MACHINES: json.dumps(config.machines, ensure_ascii=False),
        "ZRAFT_MODULES_PATH": os.pathsep.join(config.modules.path),
    }


def last_places(config: Config) -> list[str]:
    """Return the fallback directories for imports: the configuration's directory, then the working directory."""
    places = [os.path.dirname(config.path)] if config.path else []
    with suppress(FileNotFoundError):  # The directory was deleted.
        places.append(os.getcwd())
    return places


def as_supervised(config: Config) -> Config:
    """Return the configuration of a supervised node.

    Such a node prefers a module in the working directory to an installed one.
    """
    places = last_places(config)
    # The last of these places is the working directory. It is added unless an earlier one has a machine's module.
    if not config.machines or any(found_in(Path(each), config.machines) for each in places[:-1]):
        return config
    return msgspec.structs.replace(config, modules=Modules(_unique((*config.modules.path, *places[-1:]))))


def found_in(directory: Path, machines: Mapping[str, str]) -> list[str]:
    """Return the directory if it has the module of one of these machines."""
    return [each for class_path in machines.values() for each in _if_there(class_path, directory.absolute())]


def _read_word(word: str) -> tuple[str, str, Path]:
    """Return the name, the class, and the directory in which to look for its module."""
    name, equals, rest = word.rpartition("=")
    module, _, kind = rest.rpartition(":")
    directory = Path.cwd()
    # A name such as "jobs.py" means a file, unless it is the module "py" of a package "jobs".
    if module.endswith(".py") and not Path(module.replace(".", "/") + ".py").exists():
        directory, module = _module_of(word, Path(os.path.abspath(os.path.expanduser(module))))
    if not CLASS_PATH.fullmatch(f"{module}:{kind}"):
        raise ConfigError(
            f"--machine {word}: must be MODULE:CLASS or NAME=MODULE:CLASS, such as jobs:Jobs for the class"
            " Jobs in jobs.py"
        )
    name = name if equals else kind.rpartition(".")[2].lower()
    if not MACHINE_NAME.fullmatch(name):
        raise ConfigError(f"--machine {word}: its name must be 1 to 64 of A-Z a-z 0-9 . _ -, as in NAME={rest}")
    return name, f"{module}:{kind}", directory


def _module_of(word: str, file: Path) -> tuple[Path, str]:
    """Return the directory from which a file is imported, and its name as a module."""
    if not file.is_file():
        raise ConfigError(f"--machine {word}: there is no file {file}")
    if not file.stem.isidentifier():
        raise ConfigError(
            f"--machine {word}: Python cannot import {file.name}; name it with letters, digits and _ only"
        )
    directory = next(each for each in file.parents if not (each / "__init__.py").exists() or each == each.parent)
    return directory, ".".join(file.relative_to(directory).with_suffix("").parts)


def _if_there(class_path: str, directory: Path) -> list[str]:
    """Return `directory` in a list if it has the top-level module of a class; else an empty list."""
    top = class_path.partition(":")[0].partition(".")[0]
    return [str(directory)] if PathFinder.find_spec(top, [str(directory)]) else []


def _unique(directories: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(directories))
