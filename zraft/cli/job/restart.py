"""``zraft job restart``, which is also ``zraft hooks restart``."""

import json
from typing import Annotated

import typer

from zraft.admin.job.kills import Kills
from zraft.admin.job.restart import restart_script
from zraft.admin.observe import drift
from zraft.cli.common import durations
from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import AsJson, ConfigFile, JobTimeout
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import client_config
from zraft.cluster.job.unapplied import unapplied_edits
from zraft.wire.requests import StallReason

Watch = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(least=0, most=86_400),
        help="How long the new run must last; default: 5, or 0 with a check.",
    ),
]


def restart(
    config_file: ConfigFile = None,
    timeout: JobTimeout = None,
    as_json: AsJson = False,
    watch: Watch = None,
) -> None:
    """Restart the job on its node.

    The new run has today's code. Of the configuration, only each env_file is read again. If that file or the job's
    program is broken, or the follower hook cannot run, the old run goes on. The command waits until the new run is
    ready, and has lasted for --watch.

    If hooks start and stop your service, the follower hook stops it, and the leader hook starts it in a new term,
    usually on the same node. For other jobs, there is no election, and the follower hook does not run.

    Exit code 1: the new run or the follower hook failed, or the run is not ready in time. Exit code 2: nothing was
    restarted.
    """
    config = client_config(config_file)
    note_which(config, config_file)
    for line in unapplied_edits(config, drift.running(config)):
        print_note(line)
    kills = Kills()
    status = restart_script(config, timeout, print_note, watch)
    silent = [node for node, why in status.hindered.items() if why == StallReason.UNHEARD]
    for line in kills.reported(config, silent):
        print_note(line)
    if as_json:
        print(json.dumps({"node": status.node, "term": status.term}))
    else:
        print_wrapped(f"the job is restarted, and ready on {status.node} in term {status.term}")
