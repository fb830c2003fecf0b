"""``zraft leader --watch``: reports each new leader, and runs a command for it."""

import math
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any

from zraft.admin.observe.leader import SILENT_MS, Leader, Leadership
from zraft.cli.common.watch_command import CommandRunner, Occasion, now_ms
from zraft.config import Config

UNANSWERED_MS = 2 * SILENT_MS
"""The time without any answer after which the watch warns. Each node is asked at least once in that time."""


def watch(
    config: Config, show: Callable[[Leader], None], arguments: Sequence[str] = (), *, warn: Callable[[str], None]
) -> int:
    """Follow the leader until SIGINT, SIGTERM or SIGHUP; return the exit code.

    `show` gets the current leader, then each new one; terms only rise. The command in `arguments`, if any, runs for
    each. `warn` gets a line when a run has failed, and when no node answers.

    Raises
    ------
    ConfigError
        The command does not exist.
    """
    unanswered_warning = (
        f"no node of {config.cluster.name} answers ({config.source}); watching until one does; see zraft cluster status"
    )
    # Each outage warns once. It is known by the time of the last answer before it, which is kept here.
    warned_at = -math.inf

    def take(ready: list[Any]) -> None:
        nonlocal warned_at
        new_leader = leadership.take(ready, now_ms())
        # `heard_at` is the time of the last answer from any node. Warn if there has been an answer since the last
        # warning, and that answer is at least `UNANSWERED_MS` old.
        if warned_at < leadership.heard_at <= now_ms() - UNANSWERED_MS:
            warned_at = leadership.heard_at
            warn(unanswered_warning)
        if new_leader is not None:
            show(new_leader)
            runner.changed(_occasion(new_leader))

    with closing(Leadership(config, now_ms())) as leadership:
        runner = CommandRunner(arguments, leadership.poller, warn)
        return runner.follow(lambda: leadership.deadline(now_ms()), take)


def _occasion(leader: Leader) -> Occasion:
    variables = {"ZRAFT_LEADER": leader.node, "ZRAFT_LEADER_ENDPOINT": leader.endpoint, "ZRAFT_TERM": str(leader.term)}
    return Occasion("leader", f"{leader.node}, term {leader.term}", variables)
