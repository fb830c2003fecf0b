"""Explains members that are missing from the configuration file: deleting a node's line does not remove the member."""

from collections.abc import Collection, Mapping
from shlex import quote

from zraft.client.transport.status import ask_statuses, grown
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.job.state.sentences import are
from zraft.raft.types import NodeId
from zraft.wire.requests import Status
from zraft.wire.voters import voters_of

Answers = Mapping[NodeId, Status | None]


def find(config: Config, answers: Answers) -> list[NodeId]:
    """Return the members that are not in the file and have not answered, if the file should list all members."""
    if config.spans_hosts or config.discovery.dns is not None:
        return []
    listed = {node.id for node in config.nodes}
    voters = voters_of(answers)
    members = (*voters.names, *voters.learners)
    return [name for name in members if name not in listed and answers.get(name) is None]


def notes(config: Config, answers: Answers, supervised: Collection[NodeId]) -> list[str]:
    """Return a note on such members, if all nodes of the file are among the `supervised` ones."""
    names = find(config, answers)
    if not names or any(node.id not in supervised for node in config.nodes):
        return []
    voters = voters_of(answers).names
    has_quorum = 2 * len(set(voters) - set(names)) > len(voters)
    if not has_quorum:
        advice = "The other nodes have no quorum, so first restore the file and start again. Then remove each member."
    elif len(names) == 1:
        advice = "It is still a member, so list it again or remove it."
    else:
        advice = "They are still members, so list them again or remove each one."
    command = f"zraft member remove {names[0]} --config {quote(config.path)}"
    return [f"{are(names)} unreachable and missing from the configuration file. {advice} Run: {command}"]


def start_notes(config: Config) -> list[str]:
    """Ask the members of a cluster that a supervisor has just started, and return `notes`."""
    listed = [node.id for node in config.nodes]
    try:
        answers = ask_statuses(config, listed)
        if others := find(config, answers):
            whole = grown(config, answers.values())  # It lacks the members whose addresses only the file had.
            answers |= ask_statuses(whole, [node.id for node in whole.nodes if node.id in others])
    except ZraftError as error:
        return [f"cannot compare the members with the configuration file: {error}"]
    return notes(config, answers, listed)
