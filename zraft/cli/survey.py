"""Gathers the statuses from which ``zraft status`` and its watch judge the health of the cluster."""

from zraft.admin.observe.verdict import Processes
from zraft.cli.common.status_text import Answers
from zraft.cli.supervised import processes as ask_supervisor
from zraft.client.transport.status import TIMEOUT_S, ask_all, ask_statuses, grown
from zraft.config import Config
from zraft.errors import KeyRefused
from zraft.wire.requests import Status


def ask_patiently(config: Config, log: int, timeout_s: float) -> tuple[Config, dict[str, Status | None]]:
    """Ask all nodes for their status with `log` entries; return it with the configuration of all known members.

    A node that misses the short first timeout gets the rest of `timeout_s`, unless the supervisor knows that it does
    not run.
    """
    config, answers = ask_all(config, log, settings=True, timeout_s=min(timeout_s, TIMEOUT_S))
    if all(answers.values()) or timeout_s <= TIMEOUT_S:
        return config, answers
    halted = [name for name, process in ask_supervisor(config).items() if process.state != "running"]
    silent = [name for name, answer in answers.items() if answer is None and name not in halted]
    if not silent:
        return config, answers
    try:
        answers |= ask_statuses(config, silent, log, settings=True, timeout_s=timeout_s - TIMEOUT_S)
    except KeyRefused:
        if not any(answers.values()):  # Otherwise the key is right, and the other nodes warn of the refusing one.
            raise
    config = grown(config, answers.values())  # With the members that the late answers have named.
    # The first answers are old by now: they may name a leader that had just failed.
    others = [each.id for each in config.nodes if each.id not in (*silent, *halted)]
    fresh = ask_statuses(config, others, log, settings=True) if others else {}
    return config, {each.id: fresh.get(each.id) or answers.get(each.id) for each in config.nodes}


def processes_behind(config: Config, answers: Answers) -> Processes:
    """Return the supervisor's state of each node's process. It is asked only if some node is unreachable."""
    return {} if all(answers.values()) else ask_supervisor(config)
