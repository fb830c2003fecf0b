"""``zraft health``: a probe of the node on this host, for containers and service managers."""

from typing import Annotated

import typer

from zraft.admin.observe.health import check
from zraft.cli.common.options import ConfigFile, LocalNode, Timeout
from zraft.cli.common.target import load_config, local_node
from zraft.text import one_line

app = typer.Typer(add_completion=False)


@app.command()
def health(
    *,
    ready: Annotated[bool, typer.Option("--ready", help="Check that a linearizable read through it succeeds.")] = False,
    node: LocalNode = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 2.0,
) -> None:
    """Check that the node of this host works.

    That does not depend on other nodes: one without quorum works, and so does one that waits for the bootstrap.

    Exit code 3: it does not work, or is not ready, within the timeout.
    """
    config = load_config(config_file, strict=False)
    print(one_line(check(config, local_node(config, config_file, node), ready=ready, timeout_s=timeout)))
