"""Translates the reasons that nodes send into the words that users read.

Reasons in events, statuses and JSON keep their spelling, because programs and older releases compare them. A display
passes each such reason through `for_display`. It must not do so with what users have written, such as a command or
the output of a hook.
"""

import re

_WORDS = {
    "it has no leader script": "it has no job",
    "leader script failed": "the job failed",
    "unable to run its scripts": "it cannot run the job",
    "cleanup script takes long": "its follower hook is slow",
    "the script of": "the job on",
    "leader script": "leader hook",
    "follower script": "follower hook",
    "leader_changed script": "leader_changed hook",
    "candidate script": "candidate hook",
    "stop script": "stop hook",
    "scripts are paused": "hooks are paused",
    "no majority answered": "lost quorum",
    "not heard by the others": "became unreachable",
    "cut off from": "partitioned from",
    "it exceeded its time limit": "it timed out",
    "time limit": "timeout",
    "has failed": "failed",
    "has exited": "exited",
}
"""Each phrase with its translation. Of two phrases that match at the same place, the earlier one counts."""
_PHRASE = re.compile("|".join(rf"\b{re.escape(phrase)}\b" for phrase in _WORDS))


def for_display(reason: str) -> str:
    """Return a reason that a node has sent, in the vocabulary of the manual."""
    return _PHRASE.sub(lambda found: _WORDS[found[0]], reason)
