"""Runs the scripts of an example as hooks: by hand, with just the environment that a hook gets, or by real nodes."""

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import ROOT
from zraft.hooks.programs import HookSettings, Program, RunContext, run_order
from zraft.job.script_env import _path_env

EXAMPLES = ROOT / "scripts" / "examples"


def run_as_hook(
    run: Sequence[str | Path],
    event: str,
    *,
    node: str = "n1",
    term: int = 1,
    config: str = "",
    code: int = 0,
    around: Sequence[str] = (),
    **variables: str,
) -> subprocess.CompletedProcess[str]:
    """Run a program as the node would for `event`, and check its exit code.

    Parameters
    ----------
    run
        As in the configuration: path and own arguments.
    around
        What runs the program, if not this process.
    variables
        What the configuration adds to the environment.
    """
    program = Program(
        tuple(map(str, run)), env=variables, path_env=_path_env(variables.get("PATH", os.environ["PATH"]))
    )
    settings = HookSettings(node, "demo", {event: program}, 5_000, dict(os.environ), config, {})
    role = "leader" if event == "leader" else "follower"
    order = run_order(settings, event, 1, RunContext(role, None, term, "election", node, None, 1))
    done = subprocess.run(
        [*around, *order["argv"]],
        env=order["env"], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_S, check=False,
    )  # fmt: skip
    assert done.returncode == code, done
    return done


@contextmanager
def three_nodes(**hooks: str) -> Iterator[Cluster]:
    """Have three nodes run with these programs, each YAML in one line, and a `zraft` on their path.

    ``PLACE`` in them stands for a directory of their own.
    """
    with temporary_cluster("zx") as clusters:
        program = clusters.place / "bin" / "zraft"
        program.parent.mkdir()
        write_script(program, f'PYTHONPATH={ROOT} exec {sys.executable} -m zraft "$@"')
        clusters.environment["PATH"] = f"{program.parent}:{os.environ['PATH']}"
        for event, text in hooks.items():
            clusters.environment[f"ZRAFT_HOOKS_{event.upper()}"] = text.replace("PLACE", str(clusters.place))
        yield clusters
