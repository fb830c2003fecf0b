"""Draws the sequences of `scripts/compare/job-commands`: commands that define a job, and edits by hand between them."""

from random import Random
from typing import Any, NamedTuple

_LEADERS = ("./start.sh", "start.sh", "./other.sh", "./start.sh 'a b'", "sleep 9", "sleep 9 | cat", "none")
_CHECKS = ("./check.sh", "./check.sh -q", "test -e ready", "none")
_COMMANDS = (["sleep", "9"], ["./start.sh"], ["./other.sh", "a b", "$X"], ["sh", "-c", "sleep 9 | cat"], ["worker"])
_ADDRESSES = (["192.0.2.10/24"], ["192.0.2.11/24@lan0"], ["192.0.2.10/24", "192.0.2.12/24"], ["none"])
_OPTIONS = {
    "--follower-script": (0.3, ("./stop.sh", "./other.sh", "./stop.sh now", "rm -f ready; true", "none")),
    "--leader-mode": (0.2, ("oneshot", "service", "any")),
    "--check": (0.15, _CHECKS),
    "--leader-check": (0.12, _CHECKS),
    "--start-period": (0.06, ("0", "2.5", "1m")),
    "--grace": (0.2, ("1", "5", "250ms", "1.0005")),
    "--on-success": (0.1, ("restart", "fail")),
    "--stop-signal": (0.12, ("INT", "TERM", "SIGQUIT", "hup")),
    "--script-env-file": (0.15, ("a.env", "b.env", "none")),
    "--cwd": (0.15, (".", "release", "current")),
}
"""The probability and the values of each option."""
_MISTAKES = ("./missing", "", "0")
_VARIABLES = (
    {"ZRAFT_HOOKS_LEADER": "/bin/true"},
    {"ZRAFT_HOOKS_LEADER": "{run: [/bin/echo, up], mode: oneshot}"},
    {"ZRAFT_HOOKS_FOLLOWER": "/bin/true"},
    {"ZRAFT_HOOKS_CHECK": "{run: [/bin/true], fall: 5}"},
    {"ZRAFT_HOOKS_GRACE_MS": "700"},
)
_EDITS = (
    *((event, {"run": ["by hand"]}) for event in ("leader", "follower", "check")),
    *((event, {"env": {"EDITED": "yes"}}) for event in ("leader", "follower", "check")),
    *((event, {"timeout_ms": 1_500}) for event in ("leader", "follower", "check")),
    *((event, {"on_failure": "ignore"}) for event in ("leader", "follower")),
    ("stop", {}),
    ("stop", {"timeout_ms": 4_000}),
)
_HOST = ["--id", "n1", "--listen", "tcp://127.0.0.1:PORT"]
_WORDS = {
    "cluster up": ["cluster", "up", "--detach"],
    "cluster up --config": ["cluster", "up", "--detach", "--config", "own/cluster.yaml"],
    "init": ["init", *_HOST],
    "join": ["join", "token", *_HOST],
    "join again": ["join", "token", *_HOST],
    "job set": ["job", "set"],
    "job remove": ["job", "remove"],
}


class Step(NamedTuple):
    """One command."""

    verb: str
    words: list[str]
    variables: dict[str, str]
    file: str
    """The configuration that it is about."""
    edits: list[tuple[str, dict[str, Any]]]
    """The hooks that are edited before it, each with its new options. Words under ``run`` are appended."""


def sequence(seed: int, *, has_network: bool) -> list[Step]:
    """Return three to six commands. They have floating IPs only if the driver has a network of its own."""
    random = Random(seed)
    first = random.choices(["cluster up", "cluster up --config", "init", "join"], [3, 1, 2, 3])[0]
    later = ["job set"] * 5 + ["cluster up"] * 3 + ["job remove"]
    if first == "join":
        later += ["join again"] * 5
    elif first == "cluster up --config":
        later = [first]
    verbs = [first, *random.choices(later, k=random.randint(2, 5))]
    return [_step(random, verb, has_addresses=has_network and first in ("init", "join")) for verb in verbs]


def _step(random: Random, verb: str, *, has_addresses: bool) -> Step:
    words = [*_WORDS[verb]]
    is_up = verb.startswith("cluster up")
    if verb.startswith("job"):
        words += [flag for flag in ("--json", "--dry-run") if random.random() < 0.08]
    if verb == "cluster up" and random.random() < 0.05:
        words += ["--fresh", "--yes"]
    if verb != "job remove":
        if has_addresses and not is_up and random.random() < 0.35:
            words += [f"--floating-ip={each}" for each in random.choice(_ADDRESSES)]
        words += _job_flags(random)
    variables = {"SHELL_ONLY": "1"} if random.random() < 0.2 else {}
    if random.random() < (0.25 if is_up else 0.04):
        variables |= random.choice(_VARIABLES)
    file = "own/cluster.yaml" if "--config" in words else ".zraft/cluster.yaml"
    edits = random.sample(_EDITS, random.randint(1, 3)) if random.random() < 0.25 else []
    return Step(verb=verb, words=words, variables=variables, file=file, edits=edits)


def _job_flags(random: Random) -> list[str]:
    words = []
    for flag, (probability, values) in _OPTIONS.items():
        if random.random() < probability:
            words += [flag, random.choice(_MISTAKES if random.random() < 0.02 else values)]
    script = ["--leader-script", random.choice(_LEADERS)]
    command = ["--", *random.choice(_COMMANDS)]
    return words + random.choices([script, command, [], script + command], [40, 30, 29, 1])[0]
