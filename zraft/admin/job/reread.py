"""Has nodes read each `env_file` again, so that the next run of the job gets what the files say."""

from collections.abc import Mapping

from zraft.client.transport.status import ask_all, ask_nodes
from zraft.config import Config
from zraft.config.schema import scripts_of
from zraft.text import one_line
from zraft.wire.requests import HooksRestart, Outcome, Status

ANSWER_S = 5.0
"""How long to wait for a node's answer. That is longer than the node waits for its files."""


def reread_everywhere(config: Config, timeout_s: float = ANSWER_S) -> list[str]:
    """Have all nodes read their files; return a line for each that has not. A job that runs keeps its values."""
    config, statuses = ask_all(config)
    if not any(hook.env_file for hook in scripts_of(config.hooks).values()):
        # This configuration has no `env_file`. That of another host may, so ask those nodes that can answer, and
        # report nothing about the rest.
        statuses = {name: each for name, each in statuses.items() if each is not None}
    return reread_on(config, statuses, timeout_s)


def reread_on(config: Config, statuses: Mapping[str, Status | None], timeout_s: float = ANSWER_S) -> list[str]:
    """Have the nodes of these statuses read their files; return a line for each that has not."""
    able = [name for name, each in statuses.items() if each is not None]
    # Without a term, this request restarts nothing: the node only reads its files.
    replies = ask_nodes(config, HooksRestart, nodes=able, timeout_s=timeout_s) if able else {}
    lines = []
    for name in statuses:
        reply = replies.get(name)
        if reply is None:
            lines.append(f"{name} reads a changed env_file only at its next start: it does not answer")
        elif reply.outcome != Outcome.DONE:
            lines.append(f"{name} keeps the variables that it has read before: {one_line(reply.message)}")
    return lines
