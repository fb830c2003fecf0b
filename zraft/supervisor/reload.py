"""Loads the configuration of a supervisor, and decides what a restart of its nodes can apply of an edit."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from zraft import config
from zraft.config import Config
from zraft.config.effective import describe_change, differences, settings_of
from zraft.config.loading import refuse_discovery
from zraft.config.secret import node_keyring
from zraft.config.up_options import Additions
from zraft.errors import ConfigError
from zraft.job.checking.job_shell import substitute_warning
from zraft.job.checking.shell_check import check_commands
from zraft.job.checking.start_check import check_hooks, with_bundled
from zraft.supervisor.gateways import check_gateways, describe_unsupervised

_DOWN_AND_UP = "zraft cluster down, then zraft cluster up"
_KEPT_BY_SUPERVISOR = ("supervisor.control", "log.directory", "storage.directory", "security.secret_file")
"""The settings whose change needs a new supervisor, because it has opened these paths, or a file in them."""


def load_supervised(file: Path, environment: Mapping[str, str], text: str | None = None) -> Config:
    """Load the configuration as the nodes will see it; `text` is the content of a file that does not exist yet."""
    settings = config.load(file, text=text, env=environment)
    refuse_discovery(settings.discovery.dns, "zraft cluster up")
    if len(settings.nodes) > 1 and environment.get("ZRAFT_CONTAINER_PORT"):
        raise ConfigError(
            f"ZRAFT_CONTAINER_PORT: is the port of one node, but {len(settings.nodes)} would share it; unset it"
        )
    return config.apply_container_port(settings, settings.nodes[0].id, env=environment)


def check_scripts(settings: Config, flags: Mapping[str, str] = frozendict()) -> list[str]:
    """Return the warnings about the hooks; raise `ConfigError` if a node could not run one.

    `flags` has the name of the flag for each hook that was given as a shell line, so that a message can name it.
    """
    mistakes, warnings = check_hooks(with_bundled(settings))
    if not mistakes:
        mistakes, more = check_commands(settings, flags)
        warnings += more
    if mistakes:
        raise ConfigError(*mistakes)
    return warnings


class Reload:
    """The configuration file of a running supervisor, read again with the `environment` of its nodes.

    Three configurations occur here: `running` is what the supervisor uses now, `_written` is what the file says, and
    `config` is the latter without the nodes that are new in the file.

    Raises
    ------
    ConfigError
        The file is invalid, or a node that restarts with it would not come back.
    """

    def __init__(self, running: Config, environment: Mapping[str, str]) -> None:
        self._running = running
        self._environment = environment
        self._written = written = load_supervised(Path(running.path), environment)
        known = {node.id for node in running.nodes}
        self.config = replace(written, nodes=tuple(node for node in written.nodes if node.id in known))
        """What the supervisor continues with."""
        found = differences(settings_of(running), settings_of(self.config))
        self.changes = {key: describe_change(key, old, new) for key, old, new in found}
        if obstacles := dict(self._obstacles()):
            others = ", ".join(key for key in self.changes if key not in obstacles)
            lines = [f"{key}: {why}" for key, why in obstacles.items()]
            # One sentence for each obstacle, and a last one for the other edits, if there are any.
            raise ConfigError(".  ".join([*lines, *([f"Not applied either: {others}"] if others else [])]))

    def check(self, started: Config) -> list[str]:
        """Run the startup checks; return new warnings, and the edits since `started` that a restart cannot apply."""
        new = self.config
        running = self._running
        node_keyring(new)  # Raises if the secret is missing, or cannot be read.
        # Only new endpoints are checked, since the running gateways have their ports in use.
        running_gateways = {node.http for node in running.nodes}
        with_new_gateways = replace(new, nodes=tuple(node for node in new.nodes if node.http not in running_gateways))
        check_gateways(with_new_gateways)
        keyed = zip(new._warning_keys, new.warnings, strict=True)
        warnings = [warning for key, warning in keyed if key not in running._warning_keys]
        warnings += check_scripts(new)
        if substitute := substitute_warning(new):
            warnings.append(substitute)
        return [*warnings, *describe_unsupervised(with_new_gateways), *self._unapplied(started)]

    def _obstacles(self) -> Iterator[tuple[str, str]]:
        """Yield the key of each edit that forbids a restart, with the reason and the fix."""
        new = self.config
        old = self._running
        if new.cluster_id != old.cluster_id:
            key = "cluster.id" if "cluster.id" in self.changes else "cluster.name"
            fix = (
                f'set cluster.id: "{old.cluster_id:016x}", or start a new cluster: {_DOWN_AND_UP} with another'
                " directory"
            )
            yield key, f"the data belongs to the cluster {old.cluster_id:016x}; {fix}"
        if any(old.data_directory(each.id).exists() and not new.data_directory(each.id).exists() for each in old.nodes):
            fix = f"run zraft cluster down, move {old.storage.directory} there, and run zraft cluster up"
            yield "storage.directory", f"the nodes would start without their data; {fix}"
        if (new.security.secret_file is None) != (old.security.secret_file is None):
            yield "security.secret_file", f"nodes with and without a secret cannot reach each other; run {_DOWN_AND_UP}"
        if new.security.key is not None and new.security.secret_file is None:
            yield "security.key", "is for clients; remove it, and write their files with zraft key create"
        if new.spans_hosts != old.spans_hosts:
            yield "membership.file", f"changes the kind of the cluster; undo the edit, or run {_DOWN_AND_UP}"
        for name in sorted({each.id for each in old.nodes} - {each.id for each in new.nodes}):
            yield (
                f"nodes.{name}",
                f"is no longer in the file; put it back, and run zraft cluster remove {name}; or run {_DOWN_AND_UP}",
            )

    def _unapplied(self, started: Config) -> Iterator[str]:
        """Yield a note for each edit since `started` that a restart of the nodes does not apply."""
        for key, old, _ in differences(settings_of(started), settings_of(self.config)):
            if key in _KEPT_BY_SUPERVISOR:
                yield f"{key}: the supervisor itself keeps {old}; to apply the file: {_DOWN_AND_UP}"
        for node in self._written.nodes:
            if node not in self.config.nodes:
                yield (
                    f"nodes.{node.id}: a restart adds no node;"
                    f" remove the entry, and run zraft cluster add --name {node.id}"
                )
        env_file = Additions.of(self._environment).env_file
        if env_file is not None and Path(env_file).is_file():
            variables = config.read_env_file(env_file).items()
            if names := ", ".join(name for name, value in variables if self._environment.get(name) != value):
                yield f"{env_file} has other values for {names}; to apply them: {_DOWN_AND_UP} --env-file {env_file}"
