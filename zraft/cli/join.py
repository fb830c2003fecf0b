"""``zraft join``: makes this host a node of a cluster."""

import json
import os
import sys
import time
from pathlib import Path
from typing import Annotated

import typer

from zraft.admin.tokens import Token, looks_like_token, read_token
from zraft.cli.common import host_options as options
from zraft.cli.common.job_options import FloatingIp, JobFlags, with_job_flags
from zraft.cli.common.options import AsJson, Machines
from zraft.cli.common.requirements import check_file_limit, check_system
from zraft.cli.common.streams import print_note
from zraft.cli.common.usage import JobCommand, after_dashes, job_of
from zraft.cluster import joining, resize
from zraft.cluster.host import Machine
from zraft.cluster.job import hook_notes
from zraft.config import Config
from zraft.config.machine_list import Choice
from zraft.config.places import run_directory
from zraft.errors import ConfigError, ZraftError
from zraft.named_files import standard_input
from zraft.system.clock import process_start_ms
from zraft.wire.requests import Members

app = typer.Typer(add_completion=False)

_TEXT_BYTES_MAX = 1 << 16
_START_S = 30.0
_QUIET_S = 2.0
"""Progress is printed only after this time."""


@app.command(cls=JobCommand)
@with_job_flags
def join(
    context: typer.Context,
    words: Annotated[
        list[str] | None,
        typer.Argument(metavar="[TOKEN]", help="The token, or a file that has it; default, and -: standard input."),
    ] = None,
    *,
    listen: options.Listen,
    node: options.Id = None,
    directory: options.Directory = None,
    bind: options.Bind = None,
    priority: options.Priority = None,
    flags: JobFlags,
    floating_ip: FloatingIp = None,
    machines: Machines = None,
    no_start: options.NoStart = False,
    timeout: options.StepTimeout = 15,
    as_json: AsJson = False,
) -> None:
    """Join a cluster with a token.

    Pipe the token in, since all users of this host can see an argument: echo TOKEN | zraft join - --listen ...

    The command gets the secret from the leader, starts a node in the background, and returns when that votes. If it is
    interrupted, repeat it. See zraft help hosts.

    CMD is the job for the leader, as in zraft cluster up.

    Exit code 7: the token has expired, or was revoked.
    """
    check_system()
    check_file_limit()
    job = after_dashes(context)
    if job and not words and _names_token(job):  # Before there were jobs, the token could follow the dashes.
        words = job
        job = None
    else:
        job = job_of(context)
    edit = flags.edit(job, directory or run_directory())
    # `Machine` describes this host and its node. It is unrelated to `machines`, the user's state machines.
    machine = Machine.of(
        directory or run_directory(),
        node,
        listen,
        bind,
        edit,
        choice=Choice.of(machines),
        priority=priority,
        floating_ips=floating_ip or (),
    )
    # Get the secret from the leader, and write this node's files.
    settings = joining.enter(machine, _token(words or ["-"]), timeout, print_note)
    options.note_scripts(settings, edit)
    members = None if no_start else _start_and_await_vote(machine, settings, timeout)
    if members is None:
        lines = [f"{settings.nodes[0].id} may join {settings.cluster.name}", options.not_started(settings, directory)]
    else:
        lines = [_joined(settings, members), resize.failures_allowed(members)]
    if not as_json:
        options.note_unsaved(settings)
        output = [] if no_start else hook_notes.output_lines(settings, options.where(settings, directory).strip())
        print(*lines, *options.start_lines(settings), *output, sep="\n")
        return
    keys = options.node_keys(settings, started=not no_start)
    if members is not None:
        keys |= {
            "voters": [each.node for each in members.members if each.role == "voter"],
            "may_fail": resize.may_fail(members),
        }
        if not keys["may_fail"]:
            print_note(lines[-1])  # The line on how many failures the cluster tolerates.
    print(json.dumps(keys, indent=2))


def _names_token(words: list[str]) -> bool:
    """Return whether the words after ``--`` give a token, or its file, instead of a job."""
    is_plain_file = os.path.exists(words[0]) and not os.access(words[0], os.X_OK)
    return words == ["-"] or looks_like_token("".join(words)) or (is_plain_file and not words[1:])


def _token(words: list[str]) -> Token:
    """Return the token that the arguments give. A token that was pasted with line breaks arrives as several words."""
    if words == ["-"]:
        return read_token(_from_input(), "standard input")
    if len(words) > 1 or not os.path.exists(words[0]):
        if not looks_like_token("".join(words)):
            raise ConfigError("TOKEN: is neither a token nor a file; zraft init and zraft token create print one")
        return read_token("".join(words), "TOKEN")
    try:
        with Path(words[0]).open("rb") as file:
            return read_token(file.read(_TEXT_BYTES_MAX).decode(errors="ignore"), words[0])
    except OSError as error:
        raise ConfigError(f"{words[0]}: cannot be read: {error.strerror}") from error


def _from_input() -> str:
    """Return standard input; from a terminal, up to the end of a token or an empty line."""
    stream = standard_input().buffer
    if not stream.isatty():
        return stream.read(_TEXT_BYTES_MAX).decode(errors="ignore")
    print("token: ", end="", file=sys.stderr, flush=True)
    text = ""
    # The digit 0 marks the end of a token.
    while not text.endswith("0") and (line := stream.readline().decode(errors="ignore").strip()):
        text += line
    return text


def _start_and_await_vote(machine: Machine, settings: Config, timeout_s: float) -> Members:
    """Start the node, and wait until it votes."""
    node = settings.nodes[0].id

    def say(line: str) -> None:
        if time.monotonic() - began > _QUIET_S:
            print(line, file=sys.stderr, flush=True)

    try:
        joining.ensure_running(machine, settings, max(timeout_s, _START_S), process_start_ms())
    except ZraftError as error:
        raise type(error)(f"{error}; {node} was let in, so correct that, and repeat this command") from error
    began = time.monotonic()
    return joining.await_vote(settings, timeout_s, say)


def _joined(settings: Config, known: Members) -> str:
    node = settings.nodes[0].id
    if any(each.node == node and each.role == "voter" for each in known.members):
        return f"{node} has joined {settings.cluster.name}, and votes; the leader is {known.leader}"
    return f"{node} has joined {settings.cluster.name} as a learner; make it a voter with: zraft member promote {node}"
