"""``zraft verify``: compares the whole states of all nodes."""

from typing import Annotated

import msgspec
import typer

from zraft.admin import verification
from zraft.cli.common import durations
from zraft.cli.common.options import AsJson, ConfigFile
from zraft.cli.common.target import find_config
from zraft.cli.common.terminal import Line, grid
from zraft.errors import StorageError, Unavailable
from zraft.text import ascii_json, one_line
from zraft.wire.comparison import Verification

app = typer.Typer(add_completion=False)

_DIGEST_SHOWN = 16
TIMEOUT_S_MAX = 86_400


@app.command()
def verify(
    *,
    config_file: ConfigFile = None,
    timeout: Annotated[
        float,
        typer.Option(
            "--timeout",
            metavar="SECONDS",
            parser=durations.seconds(least=0.001, most=TIMEOUT_S_MAX),
            help="Give up after this long.",
        ),
    ] = 120.0,
    as_json: AsJson = False,
) -> None:
    """Check that no replica has diverged.

    Each node makes a digest of each state machine at the same log entry. The cluster keeps serving meanwhile.

    Exit code 5: replicas have diverged. Exit code 3: not all nodes could be compared.
    """
    config = find_config(config_file)
    found = verification.verify(config, timeout)
    if as_json:
        agree = not found.differences and not found.not_compared
        keys = {"cluster": config.cluster.name, "agree": agree, **msgspec.to_builtins(found)}
        print(ascii_json(msgspec.json.format(msgspec.json.encode(keys), indent=2)))
    else:
        print("\n".join(lines(found)))
    if found.differences:
        machines = ", ".join(each.machine for each in found.differences)
        raise StorageError(one_line(f"replicas have diverged in {machines}; see zraft help watching"))
    if found.not_compared:
        reasons = ", ".join(f"{node} {why}" for node, why in found.not_compared.items())
        raise Unavailable(one_line(f"could not compare all nodes: {reasons}"))


def lines(found: Verification) -> list[str]:
    """Return the result in a sentence, and a table of the digests."""
    rows = []
    for machine, digest_by_node in found.digests.items():
        for digest in dict.fromkeys(digest_by_node.values()):  # One row for each different digest.
            nodes = " ".join(node for node in digest_by_node if digest_by_node[node] == digest)
            rows.append(Line((one_line(machine), digest[:_DIGEST_SHOWN], nodes), ""))
    table = grid(("MACHINE", "DIGEST", "NODES"), rows, colour=False) if rows else []
    missing = [f"not compared: {node} {why}" for node, why in found.not_compared.items()]
    differences = [line for each in found.differences for line in (each.text, f"    {each.advice}")]
    return [*map(one_line, differences or [_agreement(found)]), *table, *map(one_line, missing)]


def _agreement(found: Verification) -> str:
    count = len(found.nodes)
    compared = len(found.nodes) - len(found.not_compared)
    if found.not_compared:
        return f"no divergence found at entry {found.index}, but only {compared} of {count} nodes could be compared"
    if count == 1:
        return f"{found.nodes[0]} is the only node; this is its state at entry {found.index}"
    return f"all {count} nodes agree at entry {found.index}"
