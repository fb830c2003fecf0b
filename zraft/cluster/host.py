"""The run directory of one host of several: what `zraft init` and `zraft join` check and write.

Its configuration lists only the node of this host, with ``join: true``, so that the node never bootstraps a cluster.
The configuration is written last: without it, the directory holds no node.
"""

import errno
import json
import os
import re
import secrets
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from zraft import config
from zraft.cluster import file_flags, floating_ip, launch
from zraft.cluster.own_machines import check_machines
from zraft.cluster.run_directory import MEMBERS, SECRET, RunDirectory, places_and_scripts
from zraft.config import Config, endpoints
from zraft.config.environment import PRIORITY
from zraft.config.environment import priority as priority_of
from zraft.config.job.edit import NONE, JobEdit
from zraft.config.machine_list import Choice, found_in
from zraft.config.members import write_members
from zraft.config.secret import write_secret
from zraft.config.validation import is_name
from zraft.errors import ConfigError
from zraft.files import why_unwritable
from zraft.floating_ip.address import FloatingIp
from zraft.job.checking.job_shell import record_of
from zraft.keys import KeyPair
from zraft.raft.types import Endpoints, NodeId
from zraft.system.ports import bind_error, describe_holder
from zraft.wire import names
from zraft.wire.sockets import own_address

_PORTS = 3
"""A node takes consecutive ports: for its peers, for clients and for events."""
_PORT_MAX = 65_535
_RESERVED = ("leader", "follower", "supervisor")
"""Names that no node may have, because commands give them another meaning."""
_FIXED_OPTIONS = (
    "nodes",
    "cluster.id",
    "cluster.name",
    "membership.file",
    "security.secret_file",
    "security.key",
    "discovery.dns",
)
"""The options that no environment variable may override, because they must be as this module writes them."""
_TOLERATED_FILES = ("lost+found", *(name + end for name in (SECRET, MEMBERS) for end in ("", ".draft")))
"""The files that a new run directory may already hold: it may be a disk of its own, or of an interrupted join."""


class Machine(NamedTuple):
    """The host and its node, as the options of ``zraft init`` or ``zraft join`` describe them. Not a state machine."""

    directory: RunDirectory
    names: tuple[NodeId, ...]
    """Names for the node, the best first."""
    endpoints: Endpoints
    bind: str | None
    """The address on which it listens, if that is not the one in its endpoints."""
    edit: JobEdit
    """The flags about the job."""
    environment: dict[str, str]
    choice: Choice = Choice()
    """The state machines of ``--machine``."""
    priority: int | None = None
    """None if ``--priority`` was not given."""
    floating_ips: tuple[FloatingIp, ...] = ()
    drops_floating_ips: bool = False
    """Whether ``--floating-ip none`` was given."""
    warn: Callable[[str], None] = lambda line: None
    """Gets the warnings about the classes of ``--machine``."""

    @classmethod
    def of(
        cls,
        directory: Path,
        node: NodeId | None,
        listen: str,
        bind: str | None,
        edit: JobEdit,
        *,
        choice: Choice,
        priority: int | None,
        floating_ips: Sequence[str] = (),
    ) -> Machine:
        """Return the host that the options of a command describe; raise `ConfigError` if they are invalid."""
        try:
            bind = None if bind is None else endpoints.listener(bind)
        except ValueError as error:
            raise ConfigError(f"--bind: {error}") from None
        if priority is not None and priority_of(os.environ) not in (None, priority):
            raise ConfigError(f"{PRIORITY}: would take the place of --priority {priority}; unset it")
        return cls(
            directory=RunDirectory(directory.absolute()),
            names=_names(node),
            endpoints=endpoints_at(listen),
            bind=bind,
            edit=edit,
            environment={**os.environ},
            choice=choice,
            priority=priority,
            floating_ips=floating_ip.checked(floating_ips) if floating_ips else (),
            drops_floating_ips=NONE in floating_ips,
        )

    def text(self, node: NodeId, cluster: str, cluster_id: int, shared: Mapping[str, Mapping[str, Any]]) -> str:
        """Return its configuration; `shared` has the options that it takes over from the cluster, by section."""
        at = self.endpoints
        own = {"id": node, "peer": at.peer, "client": at.client, "events": at.events, "join": True}
        if self.priority is not None:
            own["priority"] = self.priority
        sections = {
            **shared,
            "membership": {**shared.get("membership", {}), "file": MEMBERS},
            "security": {"secret_file": SECRET},
        }
        lines = [
            "# One node of a cluster; you may change this file. `zraft help configuration` explains every option.",
            "# Paths are relative to the directory of this file.",
            *_yaml_section("cluster", {"name": cluster, "id": f"{cluster_id:016x}", "faults": "disabled"}),
            f"# Only the node of this host. It records the other members in {MEMBERS}.",
            "nodes:",
            # The node on one line, such as: - {id: "a", peer: ...}. It has `listen` only with --bind.
            f"  - {{{', '.join(_yaml_pairs(own | ({'listen': self.bind} if self.bind else {})))}}}",
            *(line for name, options in sections.items() for line in _yaml_section(name, options)),
            *places_and_scripts(self.edit, self.directory.file),
        ]
        # The state machines of --machine are added to those that the cluster has already.
        taken_over = shared.get("machines", {})
        choice = self.choice.after(taken_over, found_in(Path(), taken_over))
        text = choice.written_in_new(self.directory.file, "\n".join(lines) + "\n")
        return self.with_floating_ips(text, self.edit)

    def with_floating_ips(self, text: str, edit: JobEdit) -> str:
        """Return the text of its configuration with the hooks of ``--floating-ip``, if that was given."""
        if not (self.floating_ips or self.drops_floating_ips):
            return text
        settings = config.load(self.directory.file, text=text, env=self.environment)
        return floating_ip.with_hooks(text, settings, self.floating_ips, edit)

    def check_free(self, of_cluster: Iterable[str] | None, note: Callable[[str], None] | None = None) -> None:
        """Raise `ConfigError` if a floating IP is in use; with `note`, only say so.

        `of_cluster` are the cluster's own floating IPs, which another host may hold; None if they are unknown.
        """
        error = floating_ip.obstacle(self.floating_ips, of_cluster) if self.floating_ips else None
        if error is None:
            return
        if note is None:
            raise error
        note(f"{error.problem}; start the node only when no host has it")

    def checked(self, text: str) -> Config:
        """Return the configuration with this text; raise `ConfigError` if its node could not start here."""
        settings = launch.check_text(self.directory.file, self.environment, self.edit, text)
        for key in _FIXED_OPTIONS:
            if key in settings.origins:
                raise ConfigError(
                    f"{settings.origins[key]}: would take the place of what this command writes; unset it"
                )
        _check_ports(settings, self.environment)
        if self.choice.machines:
            for line in check_machines(settings, self.choice, self.environment):
                self.warn(line)
        return settings

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the lock of the directory, which must have no node yet. If nothing is written, it is left as it was."""
        directory = self.directory
        existed = self.directory.path.exists()
        lock = directory.open(_TOLERATED_FILES)
        try:
            if directory.file.exists():
                raise ConfigError(f"{directory.path}: another command has just put a node here; see zraft status")
            data = directory.path / "data"
            if data.is_dir() and any(data.iterdir()):
                raise ConfigError(
                    f"{data}: holds the data of a node; move it away, or choose another directory with --dir"
                )
            yield
        finally:
            if os.listdir(directory.path) == [lock.path.name]:
                lock.path.unlink()
            lock.release()
            with suppress(OSError):  # It is not empty.
                if not existed:
                    directory.path.rmdir()

    def write(self, text: str, secret: list[KeyPair], members: Mapping[NodeId, Endpoints]) -> None:
        """Write the secret, the members, and then the configuration."""
        self.directory.hide_from_git()
        write_secret(self.directory.path / SECRET, secret)
        settings = config.load(self.directory.file, text=text, env={})
        try:
            write_members(settings, members)
        except OSError as error:
            raise ConfigError(f"{error.filename}: cannot be written: {why_unwritable(error)}") from error
        file_flags.save_job(self.directory.file, text, self.edit, record_of(self.environment, self.edit))

    def start(self, timeout_s: float, process_start_ms: float) -> str:
        """Start the node as `zraft cluster up --detach` does; return the line that says how it is."""
        options = launch.UpOptions(directory=self.directory.path, edit=self.edit, machines=self.choice)
        prepared = launch.prepare(options, self.environment, lambda _: False)
        return launch.detach(prepared, timeout_s=timeout_s, process_start_ms=process_start_ms)


def _yaml_section(name: str, options: Mapping[str, Any]) -> list[str]:
    return [f"{name}:", *(f"  {pair}" for pair in _yaml_pairs(options))]


def _yaml_pairs(options: Mapping[str, Any]) -> list[str]:
    return [f"{key if key.isidentifier() else json.dumps(key)}: {json.dumps(value)}" for key, value in options.items()]


def _names(given: NodeId | None) -> tuple[NodeId, ...]:
    """Return the node names to try: the user's choice, or else the host's name and a fallback in case it is taken."""
    if given is not None:
        if not is_name(given) or given in _RESERVED or given.startswith("-"):
            raise ConfigError(
                f"--id: must be 1 to 64 of A-Z a-z 0-9 . _ -, and not {', '.join(_RESERVED)}; not {given!r}"
            )
        return (given,)
    host = re.sub(r"[^A-Za-z0-9_-]", "", socket.gethostname().partition(".")[0]).strip("-")[:48]
    host = "node" if host in ("", "localhost", *_RESERVED) else host
    return host, f"{host}-{secrets.token_hex(2)}"


def endpoints_at(listen: str, option: str = "--listen") -> Endpoints:
    """Return the three endpoints for the value of ``--listen``, or of another `option`."""
    listen = listen.strip().removesuffix("/")
    place = listen.rpartition("://")[2]
    has_port = re.search(r"^[^:]*:\d*$|\]:\d*$", place)  # HOST:PORT or [IPv6]:PORT, but not a bare IPv6 address.
    host, port = place.rsplit(":", 1) if has_port else (place, "")
    if host in ("0.0.0.0", "*", "[::]", "::", ""):  # noqa: S104 - refused
        raise ConfigError(
            f"{option} {listen}: the other hosts connect to this address, so it must be one of this host, such as"
            f" tcp://10.0.0.1:{port or 7100}; behind NAT, add --bind 0.0.0.0"
        )
    if not listen.startswith("tcp://") or not port:
        # Suggest the host that was given, with brackets if it is an IPv6 address.
        shown = "HOST" if "/" in host or listen.startswith("ipc:") else host
        shown = f"[{shown}]" if ":" in shown and not shown.startswith("[") else shown
        raise ConfigError(f"{option} {listen}: must be tcp://HOST:PORT, such as tcp://{shown}:{port or 7100}")
    try:
        peer = endpoints.endpoint(listen, Path("/"))
    except ValueError as error:
        raise ConfigError(f"{option}: {error}") from None
    if int(port) + _PORTS - 1 > _PORT_MAX:
        raise ConfigError(f"{option} {listen}: a node also takes the next two ports; choose one up to {_PORT_MAX - 2}")
    return Endpoints(*(endpoints.with_port(peer, int(port) + step) for step in range(_PORTS)))


def _check_ports(settings: Config, environment: Mapping[str, str]) -> None:
    """Raise `ConfigError` unless the node can listen on its three ports."""
    own = config.listening(settings, settings.nodes[0].id, env=environment)
    for endpoint in (own.peer, own.client, own.events):
        address = own_address(endpoint, "node")
        host, _, port = address.removeprefix("tcp://").rpartition(":")
        if (name := names.host_name(endpoint)) and endpoints.is_private(address):
            raise ConfigError(
                f"--listen: on this host, {name} is the loopback address {host}, which other hosts cannot reach; give"
                " an address in the network, or add --bind 0.0.0.0"
            )
        if (error := bind_error(host.strip("[]"), int(port))) is not None:
            fix = _FIXES.get(error.errno or 0, f"{error.strerror}; choose another address")
            # Which process has the port, if that can be found out.
            holder = describe_holder(host.strip("[]"), int(port)) if error.errno == errno.EADDRINUSE else ""
            raise ConfigError(f"cannot listen on {address}: {fix}{holder and f'; {holder}'}")


_FIXES = {
    errno.EADDRINUSE: "the port is in use; a node takes the port of --listen and the next two, so choose others",
    errno.EADDRNOTAVAIL: (
        "this host does not have that address; give --listen one that it has, or behind NAT add --bind 0.0.0.0"
    ),
    errno.EACCES: "only root may use that port; choose one from 1024 up",
}
