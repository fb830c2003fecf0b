"""``zraft cluster recover``: shows what is left and what is lost, asks for confirmation, and recovers the cluster.

A *survivor* is a node's data directory that is left on this host. The `Plan` chooses one of them, from whose log the
cluster continues as a single node.
"""

import json
import os
import sys
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

import typer

from zraft.admin.key_file import described
from zraft.cli.common.dropped_keys import print_renewals, renewals_as_json
from zraft.cluster import recovery
from zraft.cluster.other_sides import refuse_if_served
from zraft.cluster.recovery import Plan, Recovered, Survivor
from zraft.cluster.run_directory import lock_files, naming_options
from zraft.config import Config
from zraft.config.endpoints import is_private
from zraft.errors import ConfigError
from zraft.machines.keys.commands import Key
from zraft.named_files import standard_input
from zraft.raft.types import NodeId
from zraft.storage import failures
from zraft.supervisor.control import listens

_QUIET_S = 1.0
"""Progress is printed only after this time."""


@failures.advice_for_command(has_quorum=False)
def recover(
    config: Config,
    *,
    node: NodeId | None,
    typed: str | None,
    dry_run: bool,
    as_json: bool,
    kept_keys: Collection[str] = (),
) -> None:
    """Run ``zraft cluster recover`` with the log of `node`, or with the most up-to-date log.

    `typed` is the cluster's id as confirmation; None asks for it. An interrupted recovery is finished instead, and
    prints text even with `as_json`. `kept_keys` names the client keys that are not dropped.

    Raises
    ------
    ConfigError
        The cluster runs, the id is wrong, or there is no terminal on which to ask for it.
    ZraftError
        As `recovery.plan` and `recovery.recover` do.
    """
    if listens(config.supervisor.control):
        raise ConfigError(f"{config.path}: this cluster is running; stop it first: zraft cluster down")
    if interrupted := recovery.interrupted(config):
        _ask_others(config, [])
        _finish(config, interrupted, kept_keys, dry_run=dry_run)
        return
    with _survivors(config) as survivors:
        warnings = _ask_others(config, survivors)
        plan = recovery.plan(config, survivors, node)
        dropped_keys = recovery.keys_to_drop(config, plan.chosen, kept_keys)
        if not as_json:
            _print_plan(plan, survivors)
        if dropped_keys:
            print(_about_keys(dropped_keys), file=sys.stderr if as_json else sys.stdout)
        warnings += [recovery.clock_warning(plan.chosen.term), recovery.power_off_warning(config, plan)]
        for warning in filter(None, warnings):
            print(f"zraft: warning: {warning}", file=sys.stderr)
        done = None
        if not dry_run:
            _confirm(config, typed)
            if typed is None:
                _ask_others(config, survivors)  # Hosts may have booted while the operator was reading.
            done = recovery.recover(config, plan, dict(os.environ), kept_keys)
    if as_json:
        document = _as_keys(config, plan, survivors, done) | {"dropped_keys": renewals_as_json(config, dropped_keys)}
        print(json.dumps(document, indent=2))
    elif done is not None:
        _print_recovered(config, plan, done)
        if dropped_keys:
            print("after the start, renew the dropped client keys that are in use:")
            print_renewals(config, dropped_keys)


def _ask_others(config: Config, survivors: list[Survivor]) -> list[str]:
    """Ask the other members, and raise if the cluster still serves; return warnings."""
    return refuse_if_served(config, recovery.known_hosts(config, survivors))


def _finish(config: Config, nodes: list[NodeId], kept_keys: Collection[str], *, dry_run: bool) -> None:
    """Complete a recovery that was interrupted at its last step. It has dropped the client keys already."""
    if kept_keys:  # Refuse to go on if one of them is gone.
        for node in nodes:
            recovery.keys_to_drop(config, recovery.read_interrupted(config, node), kept_keys)
    names = ", ".join(nodes)
    if dry_run:
        print(f"the recovery of {names} was interrupted at its last step; without --dry-run this command finishes it")
        return
    recovery.finish(config, nodes)
    print(f"finished the recovery of {names}, which was interrupted; start it with: {_start_command(config)}")
    if config.security.secret_file is not None:
        print("then renew each client key that it has dropped: zraft key create NAME --role ROLE --keep --replace")


@contextmanager
def _survivors(config: Config) -> Iterator[list[Survivor]]:
    """Yield the data directories that are left, locked until the block ends."""
    began = time.monotonic()

    def progress(line: str) -> None:
        if time.monotonic() - began > _QUIET_S:
            print(f"zraft: {line}", file=sys.stderr)

    survivors = recovery.find(config, progress)
    try:
        yield survivors
    finally:
        for survivor in survivors:
            survivor.fs.close()


def _print_plan(plan: Plan, survivors: list[Survivor]) -> None:
    for each in survivors:
        mark = "*" if each is plan.chosen else " "
        if each.damage:
            print(f"{mark} {each.node:<6} damaged: {each.damage}")
        else:
            # A log is "short" if it lacks entries that its node had acknowledged.
            short = f", damaged: {each.loss}, which it had acknowledged, are lost" if each.is_short else ""
            print(
                f"{mark} {each.node:<6} log up to entry {each.last.index} of term {each.last.term}{short}; newest term"
                f" {each.term}"
            )
    for line in recovery.losses(plan):
        print(line)


def _about_keys(dropped_keys: list[Key]) -> str:
    heading = "lost: these client keys, since they may have been revoked; to keep one, add --keep-key NAME"
    return "\n".join([heading, *(f"  {described(key)}" for key in dropped_keys)])


def _confirm(config: Config, typed: str | None) -> None:
    """Raise ConfigError unless the user confirms with the cluster's id."""
    wanted = f"{config.cluster_id:016x}"
    if typed is None:
        if not standard_input().isatty():
            raise ConfigError(f"no terminal on which to confirm the loss; to confirm it here, add --yes-lose {wanted}")
        typed = str(typer.prompt(f"To continue, type the id of the cluster in full ({wanted})", prompt_suffix=": "))
    if typed.strip().lower() != wanted:
        raise ConfigError(f"{typed.strip()!r} is not the id of this cluster, which is {wanted}; nothing was changed")


def _start_command(config: Config) -> str:
    """Return the command that starts the recovered node as before.

    A plain ``cluster up`` might create a new cluster.
    """
    return f"zraft {'cluster up' if _was_supervised(config) else 'node run'}{naming_options(config)}"


def _was_supervised(config: Config) -> bool:
    """Return whether ``zraft cluster up`` has run this cluster, since it leaves a lock file."""
    return any(map(Path.exists, lock_files(config)))


def _print_recovered(config: Config, plan: Plan, done: Recovered) -> None:
    for node, place in done.aside.items():
        print(f"{node}: old data moved to {place}")
    last = done.snapshot.last
    if done.old_file is not None:
        print(f"the old list of nodes is in {done.old_file}")
    start_command = _start_command(config)
    how_to_add = f"zraft cluster add 2{naming_options(config)}"
    if config.spans_hosts:
        how_to_add = "zraft token create, and zraft join in new directories"
    elif not _was_supervised(config) or not all(is_private(node.peer) for node in config.nodes):
        how_to_add = "on their hosts, set join: true and zraft node run --join without data; then zraft member add"
    print(
        f"{plan.chosen.node} continues after entry {last.index}, in term {last.term + 1}, as the only node in"
        f" {config.path}. Start it with {start_command}, then add nodes: {how_to_add}"
    )


def _as_keys(config: Config, plan: Plan, survivors: list[Survivor], done: Recovered | None) -> dict[str, object]:
    return {
        "cluster_id": f"{config.cluster_id:016x}",
        "chosen": plan.chosen.node,
        "missing": plan.missing,
        "losses": recovery.losses(plan),
        "survivors": [
            {
                "node": each.node,
                "directory": str(each.directory),
                "damage": each.damage or None,
                "term": each.term,
                "last_index": each.last.index,
                "last_term": each.last.term,
                "lost_index": each.lost.index or None,
                "lost_term": each.lost.term or None,
            }
            for each in survivors
        ],
        "recovered": None
        if done is None
        else {"index": done.snapshot.last.index, "term": done.snapshot.last.term, "aside": done.aside},
    }
