"""The rule of `promises_witness`: zraft names the node of each copy too many of a service. No I/O."""

import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from zraft.raft.types import NodeId

_NODE = re.compile(r"(?<![\w/-])n\d+\b(?!/)")
_HARMLESS = re.compile(
    r"Leader: n\d+|n\d+ (?:leads|starts it|waits for)|(?:n\d+(?:,| and)? )+(?:is|are) drained|undrain n\d+"
    r"|(?:been running|active|starting|ready|job ended) on n\d+"
)
"""Words about a node that send nobody to look for a service there."""
_LEFT_UP = re.compile(r"may still be up on (n\d+)")
_ABOUT_CLEANUP = re.compile(r"follower (?:script|hook)|cleanup|service may still")


class Copy(NamedTuple):
    """A service that is up."""

    node: NodeId
    release: str
    """The resolved directory of its start script."""
    pair: str
    """The start and stop script that it belongs to."""

    def __str__(self) -> str:
        return ".".join(self)


def unnamed(copies: Iterable[Copy], allowed: Copy | None, error: str, status: Mapping[str, Any]) -> list[Copy]:
    """Return the copies other than `allowed` whose node zraft does not name.

    `error` is the standard error of a step that has failed, and `status` is what ``zraft status --json`` prints.
    """
    named = _named_by_error(error) | _named_by_verdict(status)
    return sorted(copy for copy in copies if copy != allowed and copy.node not in named)


def reported_as_up(said: str) -> set[NodeId]:
    """Return the nodes on which a command that stops or removes nodes says that the service may be up."""
    return {*_LEFT_UP.findall(said)}


def _named_by_error(error: str) -> set[NodeId]:
    return _nodes_in("\n".join(line for line in error.splitlines() if not line.startswith("zraft: note: ")))


def _named_by_verdict(status: Mapping[str, Any]) -> set[NodeId]:
    verdict = status["verdict"]
    warned = {row["node"] for row in status["nodes"] if any(map(_ABOUT_CLEANUP.search, row["warnings"] or ()))}
    if verdict["level"] == "OK":
        return warned
    return warned | _nodes_in(verdict["text"]) | _nodes_in(verdict["advice"])


def _nodes_in(text: str) -> set[NodeId]:
    return {*_NODE.findall(_HARMLESS.sub("", text))}
