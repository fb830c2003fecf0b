"""``zraft status --watch``: polls the cluster, and reports the changes of its health.

Each poll gives a `Sight`, a summary of the cluster at that moment. `Notices` decides which of them deserve a message.
"""

import json
import sys
from collections.abc import Sequence
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any

import zmq

from zraft.admin.job.history import JobRun, job_runs, read_job_events
from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.notice_words import Messages
from zraft.admin.observe.notices import Notices, Sight, Stage, sight_of
from zraft.cli.common.target import find_coming, places
from zraft.cli.common.watch_command import CommandRunner, Occasion, now_ms
from zraft.cli.survey import ask_patiently, processes_behind
from zraft.client.transport.kept_channels import Kept
from zraft.config import Config
from zraft.errors import AccessDenied, ClusterReplaced, ConfigError, ZraftError
from zraft.job.state.sentences import first_sentence
from zraft.text import one_line
from zraft.wire import split_brain

LOOK_EVERY_MS = 500
COMMAND_LIMIT_MS = 20_000


def watch(config_file: Path | None, command: Sequence[str], timeout_s: float, *, as_json: bool) -> int:
    """Report changes of the cluster's health until SIGINT, SIGTERM or SIGHUP; return the exit code."""
    runner = CommandRunner(command, zmq.Poller(), _warn, COMMAND_LIMIT_MS)
    cluster = WatchedCluster(config_file, timeout_s)
    notices = Notices()
    messages = Messages(cluster.runs)
    look_at_ms = now_ms()

    def take(_ready: list[Any]) -> None:
        nonlocal look_at_ms
        if now_ms() < look_at_ms:
            return
        sight = cluster.look()
        if notices.take(sight, now_ms()):
            message = messages.next(sight, is_last_unsent=runner.is_behind)
            _print(sight, message, as_json=as_json)
            runner.changed(_occasion(sight, message))
        look_at_ms = now_ms() + LOOK_EVERY_MS

    with closing(Kept()) as connections:  # All polls share these connections to the nodes.
        connections.use()
        return runner.follow(lambda: look_at_ms, take)


class WatchedCluster:
    """Asks a cluster that may not exist yet, may go away, and may come back with another configuration."""

    def __init__(self, config_file: Path | None, timeout_s: float) -> None:
        self._config_file = config_file
        self._timeout_s = timeout_s
        self._written: Config | None = None
        """The configuration as it was last read from the file."""
        self._config: Config | None = None
        """The same configuration, with the members that the nodes have reported since."""
        self._last: Sight | None = None
        """The result of the last poll. Its stage is ``GONE`` if no node has answered."""

    def look(self) -> Sight:
        """Poll the cluster once.

        A wrong configuration or key raises at the first poll. Later, it is reported like a cluster that is unreachable.
        """
        try:
            if self._last is None or self._last.stage is Stage.GONE:
                self._reload()
            self._last = self._ask()
        except ZraftError as error:
            if self._last is None and isinstance(error, ConfigError | AccessDenied):
                raise
            if isinstance(error, ClusterReplaced):
                self._config = self._written
            self._last = _out_of_reach(str(error))
        return self._last

    def runs(self) -> list[JobRun]:
        """Return the runs of the job; none if they cannot be read, since the message matters more than its cause."""
        assert self._config is not None, "a node has answered"
        try:
            return job_runs(read_job_events(self._config, timeout_s=self._timeout_s).events)
        except ZraftError as error:
            _warn(f"cannot read why the job has moved: {error}")
            return []

    def _reload(self) -> None:
        written = find_coming(self._config_file)
        if written is not None and written != self._written:
            self._written = written
            self._config = written

    def _ask(self) -> Sight:
        if self._config is None:
            return _out_of_reach(f"there is no {places(self._config_file)[0]} yet")
        self._config, answers = ask_patiently(self._config, 0, self._timeout_s)
        split_brain.forget()  # The watch reports a split brain itself, so no warning follows at its end.
        return sight_of(answers, processes_behind(self._config, answers))


def _out_of_reach(why: str) -> Sight:
    """Return the result of a poll that has reached no node."""
    return Sight(Verdict(Level.NO_LEADER, "No node answers.", cause=first_sentence(why)), Stage.GONE)


def _occasion(sight: Sight, message: str) -> Occasion:
    variables = {"ZRAFT_VERDICT": sight.verdict.level, "ZRAFT_MESSAGE": message, "ZRAFT_JOB_NODE": sight.node or ""}
    return Occasion("message", sight.verdict.level, variables)


def _print(sight: Sight, message: str, *, as_json: bool) -> None:
    time = datetime.now().astimezone().isoformat(timespec="seconds")
    fields = {"time": time, "verdict": sight.verdict.level, "message": message, "job_node": sight.node}
    print(json.dumps(fields) if as_json else f"{time}  {message}", flush=True)


def _warn(line: str) -> None:
    print(f"zraft: {one_line(line)}", file=sys.stderr, flush=True)
