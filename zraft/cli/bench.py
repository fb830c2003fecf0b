"""``zraft bench``: measures how fast the cluster answers."""

import json
from typing import Annotated

import typer

from zraft.admin import load
from zraft.admin.load import Load, Speed
from zraft.cli.common import durations
from zraft.cli.common.options import AsJson, ConfigFile
from zraft.cli.common.target import client_config
from zraft.client.client import Client

app = typer.Typer(add_completion=False)


@app.command()
def bench(
    *,
    loads: Annotated[
        list[str] | None, typer.Argument(metavar="[put:N|get:N|mixed:N]...", help="Operation, and how many at a time.")
    ] = None,
    rounds: Annotated[int, typer.Option("--rounds", min=1, metavar="N", help="Print the median of N rounds.")] = 3,
    seconds: Annotated[
        float,
        typer.Option(
            "--seconds",
            metavar="SECONDS",
            parser=durations.seconds(least=0.1),
            help="How long each load lasts in a round.",
        ),
    ] = 1.0,
    value_bytes: Annotated[int, typer.Option("--value-bytes", min=0, metavar="N", help="Size of the values.")] = 256,
    config_file: ConfigFile = None,
    as_json: AsJson = False,
) -> None:
    """Measure throughput and latency.

    It keeps N requests in flight at a time, as N programs would that wait for each answer. Without arguments it
    measures put:1, put:256, get:1 and get:256. Gets are linearizable.

    The cluster keeps serving others, more slowly. All keys that are written begin with zraft-bench/, and are removed
    at the end.
    """
    wanted = [load.parse(text) for text in loads or load.DEFAULTS]
    with Client(client_config(config_file), timeout_s=30) as client:
        medians = load.compare(client, wanted, rounds, seconds, b"v" * value_bytes)
    if as_json:
        print(json.dumps([_as_json(each, speed) for each, speed in medians.items()]))
    else:
        print("\n".join(table(medians)))


def table(speeds: dict[Load, Speed]) -> list[str]:
    """Return the measured speeds as the lines of a table."""
    rows = [("LOAD", "PER SECOND", "MEDIAN", "99 OF 100 WITHIN")]
    rows += [
        (str(each), f"{speed.per_second:,.0f}", f"{speed.median_ms:.2f} ms", f"{speed.slow_ms:.2f} ms")
        for each, speed in speeds.items()
    ]
    load_width = max(len(row[0]) for row in rows)
    return [f"{name:{load_width}}  {rate:>10}  {median:>10}  {slow:>16}" for name, rate, median, slow in rows]


def _as_json(each: Load, speed: Speed) -> dict[str, str | int | float]:
    return {
        "operation": each.operation,
        "in_flight": each.in_flight,
        "per_second": round(speed.per_second),
        "median_ms": round(speed.median_ms, 3),
        "p99_ms": round(speed.slow_ms, 3),
    }
