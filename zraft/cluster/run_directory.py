"""The run directory ``.zraft/``, in which `zraft cluster up` creates a cluster without any configuration.

It holds ``cluster.yaml``, ``data/`` and ``log/`` with an entry for each node, the sockets in ``run/``, and a lock that
prevents a second supervisor. If hooks or modules are in the project around it, ``project.json`` notes where that is.
``job.json`` has the PATH with which the job was given.
Only its owner can access it (mode 0700), and git ignores it.
"""

import json
import os
import secrets
import shlex
import shutil
import stat
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from zraft import config
from zraft.config import Config, Hooks
from zraft.config.edit import in_one_line
from zraft.config.endpoints import endpoint
from zraft.config.environment import read_text
from zraft.config.job import job_record
from zraft.config.job.definition import Job
from zraft.config.job.edit import JobEdit
from zraft.config.job.hook_list import as_written
from zraft.config.job.job_record import JOB_RECORD
from zraft.config.job.managed import without_supplied
from zraft.config.machine_list import Choice
from zraft.config.node_list import NUMBERED, read_node_names
from zraft.config.places import LOCK, run_directory
from zraft.config.project_paths import FileBase
from zraft.config.project_record import RECORD
from zraft.errors import ConfigError
from zraft.files import Lock, make_directory, replace_text
from zraft.job import bundled
from zraft.raft.types import NodeId
from zraft.storage.data_directory import RECOVERING, RESTORING
from zraft.supervisor.control import listens
from zraft.system.modes import lacks_modes
from zraft.system.socket_paths import describe_unseen

NODES_DEFAULT = 3
NODES_MAX = 9
FILE = "cluster.yaml"
MEMBERS = "members.json"
"""The file with the addresses of the members, which `zraft init` and `zraft join` add."""
SECRET = "secret"  # noqa: S105 - the name of a file
"""The file with the cluster secret, which they add too."""
RUNNING = "this cluster is already running"
_CONTROL = "ipc://run/supervisor.sock"
_DRAFT = f"{FILE}.draft"
IGNORE = ".gitignore"
# What zraft itself puts into a run directory. A draft is a file that is being written, and then renamed.
_OWN_ENTRIES = frozenset(
    (FILE, _DRAFT, LOCK, IGNORE, f"{IGNORE}.draft", RECORD, f"{RECORD}.draft", JOB_RECORD, "data", "log", "run")
)
_NAMES = tuple(f"n{number}" for number in range(1, NODES_MAX + 1))
"""Names of the nodes of a new run directory; nodes that are added later may have other names."""


class RunDirectory:
    """A directory in which `zraft cluster up` keeps a cluster; it need not exist yet."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.file = path / FILE

    def open(self, also: Collection[str] = ()) -> Lock:
        """Create the directory if necessary and take its lock; only the lock holder may start or remove this cluster.

        Without a configuration, it may hold only the files of a run directory, and those in `also`.

        Raises
        ------
        ConfigError
            The directory cannot be used, holds other files, or belongs to a running cluster.
        """
        try:
            make_directory(self.path)
            info = self.path.stat()
            others = sorted(set(os.listdir(self.path)) - _OWN_ENTRIES - {*also})
            if others and not self.file.exists():
                raise ConfigError(
                    f"{self.path}: holds {others[0]} and no {FILE}; choose a new or empty directory with --dir"
                )
            # Some file systems have no owners and permissions.
            has_modes = not lacks_modes(self.path)
            if has_modes and info.st_uid != os.geteuid():
                raise ConfigError(
                    f"{self.path}: this run directory belongs to another user; choose another with --dir, start as that"
                    f" user, or take it over with chown -R"
                )
            if has_modes and stat.S_IMODE(info.st_mode) != 0o700:  # noqa: PLR2004
                self.path.chmod(0o700)
            if any(map(listens, self._controls())):  # A lock file can be removed, or fail.
                raise ConfigError(already_running(str(self.path)))
            return Lock(self.path / LOCK)
        except BlockingIOError:
            raise ConfigError(already_running(str(self.path), *self._controls())) from None
        except OSError as error:
            raise ConfigError(
                f"{self.path}: cannot use this run directory: {error.strerror}; choose another with --dir"
            ) from error

    def _controls(self) -> list[str]:
        """Return where a supervisor of this directory would listen. The configuration may be invalid."""
        path = self.path.resolve()
        found = {_recorded_control(path / LOCK, str(path / FILE))}
        with suppress(ValueError):  # Loading the configuration reports this.
            found.add(endpoint(_CONTROL, path))
        return [*filter(None, found)]

    def nodes(self) -> tuple[NodeId, ...]:
        """Return the nodes of its cluster; empty when it holds none."""
        if not self.file.exists():
            return ()
        return tuple(node.id for node in config.load(self.file, env={}).nodes)

    def is_one_of_several(self) -> bool:
        """Return whether it holds one node of a cluster on several hosts, made by `zraft init` or `zraft join`."""
        return self.file.exists() and (self.path / MEMBERS).exists()

    def check_size(self, nodes: int | None) -> None:
        """Raise `ConfigError` when its cluster has another number of nodes than `nodes`."""
        if nodes is not None and (present := len(self.nodes())) not in (0, nodes):
            resize = f"add {nodes - present}" if nodes > present else "remove NODE"
            raise ConfigError(
                f"{self.path} holds a cluster of {present}: start it with --nodes {present}"
                f" (zraft cluster {resize} then keeps the data), delete its data with"
                f" --nodes {nodes} --fresh, or choose another directory with --dir"
            )

    def text(self, nodes: int, edit: JobEdit) -> str:
        """Return the configuration of a new cluster, with a new cluster id."""
        return _configuration(_NAMES[:nodes], secrets.token_hex(8), edit, self.file)

    def create(self, nodes: int, edit: JobEdit) -> None:
        """Write the configuration of a new cluster."""
        self.write(self.text(nodes, edit))

    def write(self, text: str) -> None:
        """Create the subdirectories, then the configuration file; without that file the directory holds no cluster."""
        self.hide_from_git()
        FileBase(self.file).remember(text)
        try:
            for name in ("data", "log", "run"):
                (self.path / name).mkdir(mode=0o700, exist_ok=True)
            replace_text(self.file, text, 0o600)
        except OSError as error:
            raise self._cannot_create(error) from error

    def hide_from_git(self) -> None:
        """Keep ``git add`` from taking the secret and the data of a new cluster; never hide a user's own files."""
        try:
            names = {name for name in os.listdir(self.path) if not name.startswith((FILE, SECRET, MEMBERS))}
            if IGNORE not in names and names <= {*_OWN_ENTRIES, "lost+found"}:
                replace_text(
                    self.path / IGNORE, "# Created by zraft: secrets and data do not belong in git.\n*\n", 0o644
                )
        except OSError as error:
            raise self._cannot_create(error) from error

    def _cannot_create(self, error: OSError) -> ConfigError:
        return ConfigError(f"{self.path}: cannot create a cluster: {error.strerror}: {error.filename}")

    def is_generated(self, edit: JobEdit) -> bool:
        """Return whether the user has set nothing in the file but state machines and the hooks of `edit`."""
        try:
            found = config.load(self.file, env={})
            names = tuple(node.id for node in found.nodes)
            machines = Choice(found.machines, found.modules.path)
            # Generate the file again, without and with the hooks of `edit`, and compare it with what is there.
            texts = (_configuration(names, found.cluster.id or "", each, self.file) for each in (JobEdit(), edit))
            text = read_text(self.file, "the configuration")
            # Old data: up to 0.18, the first comment named another place for the reference.
            text = text.replace("config/cluster.yaml of zraft explains", "`zraft help configuration` explains", 1)
            return text in (machines.written_in_new(self.file, each) for each in texts)
        except ConfigError:  # Only an edit makes it invalid.
            return False

    def clear(self) -> None:
        """Delete its cluster, but no file that zraft has not created."""
        job_record.forget(self.file)
        try:
            for path in self._own_files():
                if path.is_dir() and not path.is_symlink():
                    shutil.rmtree(path)
                else:
                    path.unlink()
        except OSError as error:
            raise ConfigError(f"{error.filename}: cannot be deleted: {error.strerror}; delete it yourself") from error

    def _own_files(self) -> Iterator[Path]:
        """Yield the files and directories of its cluster. The configuration comes last."""
        for name in {*_NAMES, *read_node_names(self.file), *self._numbered_nodes()}:
            for suffix in ("", RESTORING, RECOVERING):
                yield from self.path.glob(f"data/{name}{suffix}")
            yield from self.path.glob(f"log/{name}.log*")
            yield from self.path.glob(f"run/{name}.*")
        yield from self.path.glob("log/supervisor.log*")
        yield from self.path.glob("log/supervisor.events*")
        yield from self.path.glob("run/supervisor.sock*")
        yield from self.path.glob(FILE)

    def _numbered_nodes(self) -> list[NodeId]:
        """Return the nodes named ``n`` and a number that have data, also those that were removed from the cluster."""
        return [path.name for path in self.path.glob("data/n*") if NUMBERED.fullmatch(path.name)]


@contextmanager
def new_run_directory(path: Path, nodes: int | None, machines: Choice) -> Iterator[Config]:
    """Yield the configuration of a new cluster; write it to `path` when the block has written the data of the nodes.

    Raises
    ------
    ConfigError
        The directory cannot be used or is not empty, or the number of nodes is invalid.
    """
    if nodes is not None and not 1 <= nodes <= NODES_MAX:
        raise ConfigError(f"--nodes {nodes}: a cluster in a run directory has 1 to {NODES_MAX} nodes")
    directory = RunDirectory(path.absolute())
    if directory.file.exists():
        raise ConfigError(f"{path}: holds a cluster already; choose a new or empty directory with --dir")
    lock = directory.open()
    try:
        text = machines.written_in_new(directory.file, directory.text(nodes or NODES_DEFAULT, JobEdit()))
        yield machines.added_to(config.load(directory.file, text=text))
        directory.write(text)
    finally:
        lock.release()


def lock_data(settings: Config) -> Lock:
    """Lock the data of a configuration that is not in a run directory.

    Raises
    ------
    ConfigError
        Another supervisor holds the lock, or the data directory cannot be used.
    """
    directory = Path(settings.storage.directory)
    try:
        make_directory(directory)
        return Lock(directory / LOCK)
    except BlockingIOError:
        raise ConfigError(already_running(settings.path, settings.supervisor.control)) from None
    except OSError as error:
        raise ConfigError(
            f"{directory}: cannot use this data directory: {error.strerror};"
            " correct storage.directory, or use --dir in place of --config"
        ) from error


def lock_files(settings: Config) -> list[Path]:
    """Return the possible lock files of a configuration. Its supervisor holds one of them until it exits."""
    path = Path(settings.path)
    return [Path(settings.storage.directory) / LOCK, *([path.with_name(LOCK)] if path.name == FILE else [])]


def naming_options(settings: Config) -> str:
    """Return the options by which a suggested command finds this cluster, with a leading blank."""
    # The first lock file is that of any configuration. A second one is listed for a run directory.
    _, *run_directory_locks = lock_files(settings)
    if not any(map(Path.exists, run_directory_locks)):
        return f" --config {shlex.quote(settings.path)}"
    place = run_directory_locks[0].parent
    return "" if place == run_directory().resolve() else f" --dir {shlex.quote(str(place))}"


def record_control(lock: Lock, settings: Config) -> None:
    """Write the control endpoint into the supervisor's lock file, where commands find it if the option is edited."""
    with suppress(OSError):  # A full disk must not prevent the start. Commands then have only the option.
        lock.path.write_text(json.dumps({settings.path: settings.supervisor.control}))


def with_recorded_control(settings: Config) -> Config:
    """Return the configuration with the control endpoint of the last supervisor that was started with its file."""
    for path in reversed(lock_files(settings)):
        if control := _recorded_control(path, settings.path):
            return replace(settings, supervisor=replace(settings.supervisor, control=control))
    return settings


def _recorded_control(lock: Path, file: str) -> str | None:
    """Return the control endpoint that `record_control` has written for the configuration `file`, if any."""
    with suppress(OSError, ValueError, KeyError, TypeError):  # No supervisor has written it, or it is a copy.
        return str(json.loads(lock.read_text())[file])
    return None


def already_running(where: str, *controls: str) -> str:
    """Return the error message for a cluster that is already running, whose supervisor listens at one of `controls`."""
    advice = describe_unseen(controls) or "see zraft cluster status, or stop it with zraft cluster down"
    return f"{where}: {RUNNING}; {advice}"


def packaged_scripts() -> dict[str, str]:
    """Return the paths of the sample hooks that come with zraft, by their keys in the configuration."""
    places = {f"hooks.{event}": bundled.DIRECTORY / f"{event}.sh" for event in ("leader", "follower")}
    return {key: str(place) for key, place in places.items() if place.is_file()}


def _configuration(names: tuple[NodeId, ...], cluster_id: str, edit: JobEdit, file: Path) -> str:
    """Return the text of a new ``cluster.yaml``."""
    lines = [
        "# Created by `zraft cluster up`; you may change it. `zraft help configuration` explains every option.",
        "# Paths are relative to the directory of this file.",
        "cluster:",
        f'  id: "{cluster_id}"',
        "  faults: enabled",
        "nodes:",
        *(
            f"  - {{id: {n}, peer: ipc://run/{n}.peer, client: ipc://run/{n}.client, events: ipc://run/{n}.events}}"
            for n in names
        ),
        *places_and_scripts(edit, file),
    ]
    return "\n".join(lines) + "\n"


def places_and_scripts(edit: JobEdit, file: Path) -> list[str]:
    """Return the last lines of the configuration in a run directory: its directories, control socket and hooks."""
    job = edit.apply(Job.of(Hooks()))
    given = without_supplied(job).scripts
    waits_for_lease = job.on_power_off_failure == "wait"
    lines = [
        "storage:",
        "  directory: data",
        "log:",
        "  directory: log",
        "supervisor:",
        f"  control: {_CONTROL}",
        "# Without entries here, `zraft cluster up` runs the scripts that come with zraft; /usr/bin/true does nothing.",
        "hooks:" if job.scripts or edit.grace_s or job.stop_grace_ms or waits_for_lease else "# hooks:",
    ]
    if job.managed:
        lines.append(f"  managed: {in_one_line(job.managed)}")
    if edit.grace_s:
        lines.append(f"  grace_ms: {job.grace_ms}")
    if job.stop_grace_ms:
        lines.append(f"  stop_grace_ms: {job.stop_grace_ms}")
    if waits_for_lease:
        lines.append("  on_power_off_failure: wait")
    for event in given if job.managed else dict.fromkeys(("leader", "follower", *given)):
        if event in given:
            lines.append(f"  {event}: {in_one_line(as_written(given[event], file))}")
        else:
            lines.append(f"#   {event}: /path/to/a/program")
    return lines
