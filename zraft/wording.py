"""Translates the reasons that nodes send into the words that users read.

Reasons in events, statuses and JSON keep their spelling, because programs and older releases compare them. A display
passes each such reason through `for_display`, before it puts the reason into a sentence. Only whole, known reasons
are translated, so a path or a line of output that a reason quotes stays as it is.
"""

import re
from collections.abc import Mapping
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
    "it has no leader script of yours": "it has no job of yours",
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
    "no majority answered ({slow})": "lost quorum ({slow})",
    "not heard by the others": "became unreachable",
    "not heard by the others ({slow})": "became unreachable ({slow})",
    "cut off from {nodes}": "partitioned from {nodes}",
    "is cut off from {nodes}": "is partitioned from {nodes}",
    "fault: cut off from {nodes}": "fault: partitioned from {nodes}",
    # What a leader waits for.
    "scripts are paused: zraft hooks resume": "hooks are paused: zraft hooks resume",
    "the script of {node} (term {number}) to end, {time} at most{cleanup}": "the job to stop on {node}, {time} at most",
    "proof that the script of {run} has ended; {rest}": "proof that the job on {run} has ended; {rest}",
    "its follower script, which must exit; zraft ends that script at its time limit": (
        "its follower hook, which must exit; zraft ends that script at its timeout"
    ),
    "its follower script, which must exit; {rest}": "its follower hook, which must exit; {rest}",
    "the follower hook on {node}, which has failed ({how})": "the follower hook on {node}, which failed ({how})",
    "the power-off hook for {node}, which has failed ({how})": "the power-off of {node}; the hook failed ({how})",
    "the next leader, since its job has exited with 0{rest}": "the next leader, since its job exited with 0{rest}",
    "the next attempt to run its leader script, which has failed, in {time}": (
        "the next attempt to run its leader hook, which failed, in {time}"
    ),
    # Warnings of nodes, and why ``zraft job stop`` cannot confirm a stop.
    "the leader script has exited, and no follower script stops what it has started on {node}": (
        "the leader hook exited, and no follower hook stops what it has started on {node}"
    ),
    "the {hook} script has failed {rest}": "the {hook} hook failed {rest}",
    "the {hook} script has exited{rest}": "the {hook} hook exited{rest}",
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
"""Each reason as it is sent, with its translation. The first one that matches counts.

A name in braces is a placeholder; see `_VALUES` and `_NESTED`.
"""
_OBSTACLES = {
    "its leader script has failed{rest}, and its backoff lasts": "the leader hook failed{rest}; waiting to retry",
}
"""Reasons that ``job status`` gives for several standbys at once. Their usual translations also appear in JSON."""
_TIMELINE = {
    "elected leader {rest} handed over, since the job was not yet set there)": (
        "elected leader {rest} handed over, because other nodes got the job first)"
    ),
}
"""Lines of the timeline, for a terminal. The gateway sends the original lines as JSON."""
_JOB_ENTRIES = {
    "{node} acquires the script lease of term {term}, handover {number} ms": "{node} may run the job in term {term}",
    "job stopped": "stop requested by command",
    "stop of the job proved": "stop confirmed; no node runs the job",
    "job started": "start requested by command",
    "scripts paused": "hooks paused",
    "scripts resumed": "hooks resumed",
}
"""The translations of the texts of log entries that concern the job."""
_OTHER_ENTRIES = {
    "membership": {"{members}; registered {nodes}": "{members}; data directories known for {nodes}"},
    "tick": {"comparison of states": "the nodes compare their states"},
}
"""The translations of other log entries, by their kind. The text of a command is the user's, and stays."""
_LOG_LINES = {
    "hook {hook} #{number} | {line}": "{hook} hook | {line}",
    "hook {hook} #{number} started: bundled script": "sample {hook} hook started",
    "hook {hook} #{number} ended: exit code {code}, duration ms {time}": "{hook} hook exited with {code}",
    "hook {hook} #{number} {rest}": "{hook} hook {rest}",
    "the cluster has feature level {number} now": "the cluster has enabled the features that all its nodes support",
}
"""The translations of the lines that a node logs."""
_VALUES = {
    "number": r"\d+",
    "cleanup": "(?:, with its follower script)?",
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
    return _translated(reason, _TRANSLATIONS)


def obstacle_for_display(reason: str) -> str:
    """Return why one or several standbys cannot take the job over, in the vocabulary of the manual."""
    return _translated(reason, _OBSTACLES | _TRANSLATIONS)


def timeline_for_display(text: str) -> str:
    """Return a line of the monitor's timeline as a terminal shows it."""
    return _translated(text, _TIMELINE)


def entry_for_display(kind: str, text: str) -> tuple[str, str]:
    """Return the kind and the text of a log entry in the vocabulary of the manual."""
    if kind == "office":  # The stored name for entries about the job and its script lease.
        return "job", _translated(text, _JOB_ENTRIES)
    return kind, _translated(text, _OTHER_ENTRIES.get(kind, {}))


def log_line_for_display(message: str) -> str:
    """Return a line of a node's log without the numbers that only matter in the log file."""
    return _translated(message, _LOG_LINES)


def _translated(text: str, table: Mapping[str, str], depth: int = _DEPTH_MAX) -> str:
    """Return the translation of the first template in `table` that matches all of `text`; else `text` itself."""
    if not depth:
        return text
    for sent, shown in table.items():
        if found := _pattern(sent).fullmatch(text):
            values = found.groupdict()
            nested = {name: _translated(values[name], table, depth - 1) for name in _NESTED if name in values}
            return shown.format_map(values | nested)
    return text


@cache
def _pattern(sent: str) -> re.Pattern[str]:
    """Return the regular expression for a template, with a named group for each placeholder."""
    parts = (
        re.escape(text) + (f"(?P<{name}>{_VALUES.get(name, '.*')})" if name else "")
        for text, name, _, _ in Formatter().parse(sent)
    )
    return re.compile("".join(parts), re.DOTALL)
