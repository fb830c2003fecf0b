"""Asks the manager of a managed service whether that can be the job, with the variables of the job."""

import os
import subprocess
from collections.abc import Sequence

from zraft.config import Config
from zraft.config.endpoints import host_of, is_private
from zraft.config.job.definition import SHELL, Job
from zraft.config.job.edit import JobEdit
from zraft.errors import ConfigError
from zraft.hooks.programs import base_environment
from zraft.job.script_env import SHIM_DIRECTORY, ScriptEnvironment
from zraft.managed.command_line import NODE, PROGRAM
from zraft.raft.types import NodeId
from zraft.text import one_line

ANSWER_S = 20


def refuse_unusable_service(config: Config, edit: JobEdit) -> None:
    """Raise `ConfigError` if a flag gives a managed service that cannot be the job."""
    if edit.managed is not None and (fault := service_fault(config)):
        raise ConfigError(f"--managed: {fault}")


def service_fault(config: Config, node: NodeId | None = None) -> str:
    """Return why the managed service cannot be the job of a node, or of all here; empty if it can. This may block."""
    job = Job.of(config.hooks)
    if job.managed is None or job.leader is None:
        return ""
    hosts = {host_of(each.peer) for each in config.nodes if not is_private(each.peer)}
    is_one_machine = len(hosts) <= 1
    is_per_node = NODE.search(job.managed) is not None
    if is_one_machine and len(config.nodes) > 1 and not (is_per_node or config.spans_hosts):
        return (
            f"{len(config.nodes)} nodes run on this machine, and each needs its own service;"
            " put $ZRAFT_NODE into the name, in single quotes"
        )
    if node is None and is_per_node and not is_one_machine:  # Only each node knows which service is on its host.
        return ""
    nodes = [node] if node is not None else [each.id for each in config.nodes]
    try:
        return _ask(config, job, nodes or ["n1"])
    except subprocess.TimeoutExpired:
        return f"the manager of {job.managed} has not answered within {ANSWER_S} s"
    except (OSError, ValueError) as error:
        return f"the manager of {job.managed} cannot be asked: {error}"


def _ask(config: Config, job: Job, nodes: Sequence[NodeId]) -> str:
    assert job.leader is not None and job.managed is not None, "the job is a managed service"
    found = ScriptEnvironment.of(job.leader, config)
    done = subprocess.run(  # noqa: S603 - the shell only runs a file of zraft
        [SHELL[0], os.path.join(SHIM_DIRECTORY, PROGRAM), "check", job.managed, *nodes],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        cwd=found.cwd or os.path.dirname(config.path) or "/",
        env=base_environment(os.environ, inherits=job.leader.inherit_env) | found.env | found.path_env,
        timeout=ANSWER_S,
        check=False,
    )
    return one_line(done.stderr.strip().rpartition("\n")[2]) if done.returncode else ""
