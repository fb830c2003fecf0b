"""Chooses the cluster that a command means, and loads its configuration.

The order is ``--config``, ZRAFT_CONFIG, the run directory, and ``config/cluster.yaml`` in a checkout of the repository.
ZRAFT_DISCOVERY_DNS comes before the last two, and needs no file. A parameter `option` is the value of ``--config``.

The *run directory*, ``.zraft`` or ZRAFT_DIR, is where ``zraft cluster up`` keeps a cluster. `CHECKOUT` is the path
``config/cluster.yaml``.

The loaders differ in how much they do:

* `load_config` only reads the file.
* `client_config` adds the members that this host has recorded, and falls back to the checkout's cluster if only that
  one runs.
* `find_config` also finds the members of a cluster with DNS discovery. `config_to_change` adds a note to that.
* `config_to_check` is for commands that check the file, and `find_coming` for those that wait for a cluster.
"""

import functools
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from zraft import config
from zraft.cli.common.nearby import cluster_above, is_named, note_checkout, note_which, other_cluster
from zraft.cli.common.streams import print_note
from zraft.client.transport.own_nodes import use_own_nodes
from zraft.client.transport.setbacks import may_lack_majority
from zraft.client.transport.status import ask_nodes, refreshed
from zraft.config import Config
from zraft.config.environment import read_text
from zraft.config.members import with_members
from zraft.config.places import CHECKOUT, FILE, is_missing, run_directory
from zraft.errors import ConfigError, Unavailable
from zraft.named_files import STANDARD
from zraft.system.socket_paths import describe_unseen
from zraft.wire.requests import Hello
lazy from zraft.admin.observe.health import node_here
lazy from zraft.admin.observe.roles import resolve_role

_PROBE_S = 0.4


def places(option: str | Path | None) -> tuple[Path, ...]:
    """Return the paths at which a command looks for its configuration, the preferred one first."""
    named = option or os.environ.get("ZRAFT_CONFIG")
    if named:
        return (Path(named),)
    own = run_directory() / FILE
    return (own,) if os.environ.get("ZRAFT_DIR") else (own, CHECKOUT)


def find_path(option: str | Path | None) -> Path:
    """Return the path of the configuration file, without checking whether its cluster runs."""
    named = option or os.environ.get("ZRAFT_CONFIG")
    if named:
        path = Path(named)
        if option and path.name == FILE and is_missing(path):
            raise ConfigError(f"{path.parent}: no cluster here; start one with: zraft cluster up --dir {path.parent}")
        return path
    candidates = places(option)
    for path in candidates:
        if path.exists():
            return path
    if os.environ.get("ZRAFT_DIR"):
        raise ConfigError(
            f"{candidates[0]}: ZRAFT_DIR names a directory without a cluster: zraft cluster up, or unset it"
        )
    if above := cluster_above():
        raise ConfigError(f"no cluster here; {above}")
    raise ConfigError(
        f"no cluster here (neither {' nor '.join(map(str, candidates))}): name the run directory of yours with --dir"
        " DIR, or its file with --config FILE; or start a new one with zraft cluster up"
    )


def load_file(
    path: Path | None, *, strict: bool, text: str | None = None, overrides: Mapping[str, object] | None = None
) -> Config:
    """Load a configuration for a command.

    A command that starts nodes, or checks or edits the file, is `strict`. The others only warn of an unknown option.
    """
    return config.load(path, text=text, overrides=overrides, on_unknown=None if strict else _warn_once)


@functools.cache
def _warn_once(mistake: str) -> None:
    print(f"zraft: warning: {mistake}", file=sys.stderr)


def load_config(
    option: str | Path | None, *, strict: bool = True, overrides: Mapping[str, object] | None = None
) -> Config:
    """Load the configuration as it is written, without asking any node.

    With ZRAFT_DISCOVERY_DNS only a file that is named counts.
    """
    return load_file(None if _has_no_file(option) else find_path(option), strict=strict, overrides=overrides)


def config_to_check(option: Path | None) -> Config:
    """Load the file that `client_config` chooses, but strictly and as it is written."""
    # There is a choice only if no cluster is named, and both the run directory and the checkout have a file.
    has_choice = not is_named(option) and not _has_no_file(option) and all(map(os.path.exists, places(option)))
    if not has_choice:
        return load_config(option)
    path = find_path(option)
    own = config.load(path, on_unknown=lambda _: None)
    if CHECKOUT.samefile(path) or is_answering(with_members(own)):
        return load_config(path)
    checkout_configs = other_cluster(own)
    if not checkout_configs:
        print_note(f"using {path}, because {CHECKOUT} is invalid. To see why, add: --config {CHECKOUT}")
    elif is_answering(checkout_configs[0]):
        note_checkout(path)
        path = CHECKOUT
    return load_config(path)


def config_here() -> Config | None:
    """Return the configuration that commands use without ``--config``; None if there is no valid one."""
    try:
        return load_config(None)
    except ConfigError:
        return None


def _has_no_file(option: str | Path | None) -> bool:
    """Return whether the configuration comes from the environment alone, as ZRAFT_DISCOVERY_DNS allows."""
    if option or os.environ.get("ZRAFT_CONFIG") or not os.environ.get("ZRAFT_DISCOVERY_DNS"):
        return False
    return not os.environ.get("ZRAFT_DIR") or is_missing(run_directory() / FILE)


def find_coming(option: str | Path | None) -> Config | None:
    """Return what `client_config` returns, or None while there is no cluster yet.

    Every checkout has a ``config/cluster.yaml``, while `zraft cluster up` starts its cluster in a run directory. So
    that file counts only if it is named or its cluster runs.
    """
    if _has_no_file(option):
        return client_config(option)
    candidates = places(option)
    # `STANDARD` is "-", for standard input, which always exists.
    existing = next((path for path in candidates if path == STANDARD or not is_missing(path)), None)
    if existing is None:
        return None
    if existing == candidates[0]:
        return client_config(option)
    found = load_file(existing, strict=False)
    return found if is_answering(found) else None


def find_config(option: str | Path | None, *, strict: bool = False) -> Config:
    """Return `client_config`, with the id and the members of a cluster that is found by DNS.

    Raises `Unavailable` if the cluster is not found.
    """
    return refreshed(client_config(option, strict=strict))


def client_config(option: str | Path | None, *, strict: bool = False) -> Config:
    """Load the configuration of the cluster that the command means.

    That is enough for a `Client`, which looks for the nodes itself.

    If the file is in ``.zraft`` only by default, its cluster does not run, and that of ``config/cluster.yaml`` does,
    the latter is used, with a note. It may come from standard input or a pipe.
    """
    if _has_no_file(option):
        return load_file(None, strict=strict)
    path = find_path(option)
    found = with_members(load_file(path, strict=strict, text=read_text(path, "the configuration", once=True)))
    use_own_nodes(found)  # This process then reaches the nodes of this host at their listen addresses.
    if is_named(option) or path == CHECKOUT or not CHECKOUT.exists() or is_answering(found):
        return found
    try:
        other = load_file(CHECKOUT, strict=strict)
    except ConfigError:
        return found
    if not is_answering(other):
        return found
    note_checkout(path)
    return other


def config_to_change(option: Path | None, *, strict: bool = False) -> Config:
    """Return `find_config` for a command that can harm a cluster; say which one that is if two run here."""
    found = find_config(option, strict=strict)
    note_which(found, option)
    return found


def unanswered(config: Config, node: str | None = None) -> Unavailable:
    """Return the error for a cluster, or for one of its nodes, that does not answer."""
    who = f"no node of {config.cluster.name} answers" if node is None else f"{node} does not answer"
    if config.discovery.dns is not None:
        return Unavailable(f"{who} at {config.source}; see zraft member list, and the logs of the nodes")
    # There is special advice if the sockets were moved to /tmp, and this process does not see them there.
    advice = describe_unseen(each.client for each in config.nodes)
    advice = advice or "start the cluster with zraft cluster up, or see zraft cluster status"
    return Unavailable(f"{who} ({config.path}); {advice}")


@contextmanager
def suggesting_stale(verb: str, *, is_stale: bool) -> Iterator[None]:
    """Add the advice to use ``--stale`` to an error about a missing quorum, unless that option is already given."""
    try:
        yield
    except Unavailable as error:
        if is_stale or not may_lack_majority(error):
            raise
        raise type(error)(f"{error}; without one, --stale {verb} what a node has") from error


def listed_node(settings: Config, option: Path | None, node: str | None) -> str:
    """Return the node that the command means; of a configuration with one node, ``--id`` need not name it."""
    known = [each.id for each in settings.nodes]
    if not known:
        raise ConfigError("--id: nodes that are found by discovery.dns choose their ids themselves; leave it out")
    path = settings.path and find_path(option)  # For the messages; empty if there is no file.
    if node is None and len(known) > 1:
        raise ConfigError(f"Missing option '--id': the nodes of {path} are {', '.join(known)}")
    if node is not None and node not in known:
        raise ConfigError(f"{path}: there is no node {node!r} in it; its nodes are {', '.join(known)}")
    return node or known[0]


def local_node(settings: Config, option: Path | None, node: str | None) -> str | None:
    """Return `node`, or else the listed node of this host; None for a replica that is found by DNS discovery."""
    if node is None and settings.discovery.dns is not None:
        return None
    if node is None and len(settings.nodes) > 1:
        return node_here(settings)
    return listed_node(settings, option, node and resolve_role(settings, node))


def chosen(config: Config, wanted: list[str]) -> list[str]:
    """Return the names in `wanted` in the order of the configuration; all nodes if `wanted` is empty."""
    known = [node.id for node in config.nodes]
    for name in wanted:
        if name not in known:
            raise ConfigError(f"{config.source}: there is no node {name!r} in it; its nodes are {', '.join(known)}")
    return [name for name in known if name in wanted or not wanted]


def is_answering(candidate: Config) -> bool:
    """Return whether a node of a cluster answers at once."""
    if candidate.discovery.dns is not None:
        return True  # If it does not, the lookup will later say why.
    return any(reply is not None for reply in ask_nodes(candidate, Hello, timeout_s=_PROBE_S).values())
