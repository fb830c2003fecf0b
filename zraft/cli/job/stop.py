"""``zraft job stop`` and ``zraft job start``."""

import json
from typing import Annotated

import typer

from zraft.admin.job.kills import Kills
from zraft.admin.job.start import start_job
from zraft.admin.job.stop import STAYS_STOPPED, stop_job
from zraft.cli.common import durations
from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import AsJson, ConfigFile
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import client_config
from zraft.cli.job.restart import Watch
from zraft.errors import ZraftError
from zraft.job.state.job_state import Cause, Phase
from zraft.text import iso

Timeout = Annotated[
    float | None,
    typer.Option(
        "--timeout",
        metavar="SECONDS",
        parser=durations.seconds(least=0.001),
        help="How long to wait; by default at least a minute more than a failover takes.",
    ),
]


def stop(
    reason: Annotated[str, typer.Option(metavar="TEXT", help="Why; zraft status shows it.", show_default=False)] = "",
    config_file: ConfigFile = None,
    timeout: Timeout = None,
    as_json: AsJson = False,
    strict: Annotated[
        bool, typer.Option("--strict/--no-strict", help="Whether a doubt gives exit code 1, as by default.")
    ] = True,
) -> None:
    """Stop the job on all hosts, until zraft job start.

    The job ends as at a handover, and the store keeps serving. Then the other nodes run their follower hook too. The
    command succeeds on proof that the job has ended, if all these hooks have succeeded. It can be repeated.

    What zraft cannot tell is a doubt, such as whether a service is down on an unreachable host. With --no-strict, a
    doubt is only printed.

    Exit code 1: the stop is recorded, but an instance may still run. Exit codes 2 and 3: nothing was stopped.
    """
    config = client_config(config_file)
    note_which(config, config_file)
    kills = Kills()
    # This returns once it is proved that the job has ended. A doubt is what zraft cannot tell even then.
    recorded_stop, doubts, silent = stop_job(config, reason, timeout, print_note)
    for note in kills.reported(config, silent):
        print_note(note)
    if as_json:
        keys = {"phase": Phase.STOPPED, "since": iso(recorded_stop.at_ms), "reason": recorded_stop.reason}
        print(json.dumps(keys | {"doubts": [each._asdict() for each in doubts]}), flush=True)
    if doubts and strict:
        texts = "; ".join(each.text for each in doubts)
        raise ZraftError(f"the stop is recorded, but {texts}; check that yourself. {STAYS_STOPPED}")
    for each in doubts:
        print_note(f"{each.text}; check that yourself")
    if not as_json:
        print_wrapped("the job is stopped; to run it again: zraft job start")


def start(
    config_file: ConfigFile = None,
    timeout: Timeout = None,
    as_json: AsJson = False,
    watch: Watch = None,
    assume_stopped: Annotated[
        str | None, typer.Option(metavar="NODE", help="End the wait for NODE, on which you know the job to be down.")
    ] = None,
) -> None:
    """Start the job again after zraft job stop.

    The nodes first read each env_file again. The command ends any backoff, and waits until the run is ready, and has
    lasted for --watch. It never overrides a required health check, and leaves a job that runs as it is.

    If the job waits for its last node, as after a failed follower hook or the loss of a host, --assume-stopped ends
    that wait. First make sure that the job is down there, or it runs twice.

    Exit code 1: the run failed, or is not ready in time. Exit codes 2 and 3: the job is still stopped.
    """
    config = client_config(config_file)
    note_which(config, config_file)
    progress = print_note if as_json else print_wrapped
    job = start_job(config, timeout, watch, print_note, assume_stopped, progress=progress)
    if job.cause is Cause.CRASH_LOOP:
        print_note("the status stays FAILING until this run has outlasted the crash loop before it")
    text = "nothing is stopped now, but no node has a job" if job.node is None else f"the job is ready on {job.node}"
    if as_json:
        print(json.dumps({"phase": job.phase, "node": job.node}))
    else:
        print_wrapped(text)
