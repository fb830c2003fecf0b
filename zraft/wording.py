"""Translates the reasons that nodes send into the words that users read.

Reasons in events, statuses and JSON keep their spelling, because programs and older releases compare them. A display
passes each such reason through `for_display`, before it puts the reason into a sentence. Only whole, known reasons
are translated, so a path or a line of output that a reason quotes stays as it is.
"""

import re
from functools import cache
from string import Formatter

_TRANSLATIONS = {
    # Reasons that are made of other reasons.
    "{reason}; a fault cut the planned stop short": "{reason}; a fault cut the planned stop short",
    "{reason}; killed at the end of its stop grace": "{reason}; killed at the end of its stop grace",
    "another node that can lead: {reason}": "another node that can lead: {reason}",
    "{fault}, and its {hook} script has failed ({how})": "{fault}, and its {hook} hook failed ({how})",
    "{fault}, and its health check fails: {reason}": "{fault}, and its health check fails: {reason}",
    "{its}health check fails: {reason}": "{its}health check fails: {reason}",
    # Why a node is unfit, or a run is not ready.
    "it has no leader script": "it has no job",
    "it exceeded its time limit": "it timed out",
    "it has exited with 0, and has not started again": "it exited with 0, and has not started again",
    "{its}{hook} script has failed{rest}": "{its}{hook} hook failed{rest}",
    "{its}leader script cannot be run; {rest}": "{its}leader hook cannot be run; {rest}",
    "its health check has failed under the leader script{rest}": "its health check failed under the leader hook{rest}",
    # Why a leadership ended, or a node is stalled.
    "leader script failed ({how})": "the job failed ({how})",
    "unable to run its scripts": "it cannot run the job",
    "cleanup script takes long": "its follower hook is slow",
    "no majority answered": "lost quorum",
    "not heard by the others": "became unreachable",
    "cut off from {nodes}": "partitioned from {nodes}",
    "is cut off from {nodes}": "is partitioned from {nodes}",
    "fault: cut off from {nodes}": "fault: partitioned from {nodes}",
    # What a leader waits for.
    "scripts are paused: zraft hooks resume": "hooks are paused: zraft hooks resume",
    "the script of {run} at most, with its follower script": "the job on {run} at most, with its follower hook",
    "the script of {run} at most": "the job on {run} at most",
    "proof that the script of {run} has ended; {rest}": "proof that the job on {run} has ended; {rest}",
    "its follower script, which must exit; zraft ends that script at its time limit": (
        "its follower hook, which must exit; zraft ends that script at its timeout"
    ),
    "its follower script, which must exit; {rest}": "its follower hook, which must exit; {rest}",
    "the follower hook on {node}, which has failed ({how})": "the follower hook on {node}, which failed ({how})",
    "the power-off hook for {node}, which has failed ({how})": "the power-off hook for {node}, which failed ({how})",
    "the next leader, since its job has exited with 0{rest}": "the next leader, since its job exited with 0{rest}",
    "the next attempt to run its leader script, which has failed, in {time}": (
        "the next attempt to run its leader hook, which failed, in {time}"
    ),
    # Warnings of nodes, and the doubts of ``zraft job stop``.
    "the leader script has exited, and no follower script stops what it has started on {node}": (
        "the leader hook exited, and no follower hook stops what it has started on {node}"
    ),
    "the {hook} script has failed {rest}": "the {hook} hook failed {rest}",
    "the {hook} script has exited{rest}": "the {hook} hook exited{rest}",
    "the {hook} hook has exited, but left {rest}": "the {hook} hook exited, but left {rest}",
    "the {hook} script has taken longer than {rest}": "the {hook} hook has taken longer than {rest}",
    "the follower script that must succeed is in {path}": "the follower hook that must succeed is in {path}",
    "the leader script was ended before {rest}": "the leader hook was ended before {rest}",
    "its check keeps failing soon after the leader_changed script, {rest}": (
        "its check keeps failing soon after the leader_changed hook, {rest}"
    ),
    "this node may not end {process}: a second leader script can start {rest}": (
        "this node may not end {process}: a second leader hook can start {rest}"
    ),
    "the old service may still be up, since the job has changed before its stop script succeeded": (
        "the old service may still be up, since the job has changed before its stop hook succeeded"
    ),
    "the service may still be up in {path}, since a changed follower script follows the link": (
        "the service may still be up in {path}, since a changed follower hook follows the link"
    ),
    (
        "after the leader script has exited by itself, the next leader waits for the follower or stop script,"
        " but at most {time}; if that script can take longer, or a handover can interrupt the leader script, {rest}"
    ): (
        "after the leader hook exited by itself, the next leader waits for the follower or stop hook,"
        " but at most {time}; if that script can take longer, or a handover can interrupt the leader hook, {rest}"
    ),
}
"""Each reason as it is sent, with its translation. The first one that matches counts."""
_VALUES = {
    "its": "(?:its )?",
    "hook": "leader|follower|leader_changed|candidate|stop",
    "fault": "(?:it cannot |(?:its )?(?:health check (?:fails|has not passed)|follower script has failed)).*",
}
"""What these placeholders match. The others match any text."""
_NESTED = ("reason", "fault")
"""The placeholders whose values are reasons themselves. All other values are shown as they are."""
_DEPTH_MAX = 8
"""More than nodes ever nest, so that no text can exhaust the stack."""


def for_display(reason: str) -> str:
    """Return a reason that a node has sent in the vocabulary of the manual, and any other text unchanged."""
    return _translated(reason, depth=_DEPTH_MAX)


def _translated(reason: str, depth: int) -> str:
    for sent, shown in _TRANSLATIONS.items() if depth else ():
        if found := _pattern(sent).fullmatch(reason):
            values = found.groupdict()
            nested = {name: _translated(values[name], depth - 1) for name in _NESTED if name in values}
            return shown.format_map(values | nested)
    return reason


@cache
def _pattern(sent: str) -> re.Pattern[str]:
    parts = (
        re.escape(text) + (f"(?P<{name}>{_VALUES.get(name, '.*')})" if name else "")
        for text, name, _, _ in Formatter().parse(sent)
    )
    return re.compile("".join(parts), re.DOTALL)
