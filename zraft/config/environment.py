"""Reads environment variables that configure zraft, and files with such variables.

The option ``section.key`` has the variable ``ZRAFT_SECTION_KEY``. ``ZRAFT_NODES`` has the list of nodes and
``ZRAFT_MACHINES`` the map of state machines, both as YAML in one line. A hook is a path, or a map as YAML in one
line. An empty variable counts as not set.

zraft also accepts the variables of some older systems. If two variables set the same option, its own variable wins,
then the first one in `_OTHER_NAMES`.
"""

import math
import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
lazy import difflib

from zraft import named_files
from zraft.config import env_file
from zraft.config.schema import OPTIONS, PRIORITY_MAX
from zraft.errors import ConfigError

PREFIX = "ZRAFT_"
FILE_BYTES_MAX = 1 << 20
_taken: dict[Path, str] = {}
"""The texts that were read from pipes, which cannot be read twice."""
NODES = "ZRAFT_NODES"
MACHINES = "ZRAFT_MACHINES"
CONTAINER_PORT = "ZRAFT_CONTAINER_PORT"
PRIORITY = "ZRAFT_PRIORITY"
_OWN = {PREFIX + key.replace(".", "_").upper(): key for key in OPTIONS} | {
    NODES: "nodes",
    MACHINES: "machines",
}
"""The option that each of zraft's own variables sets."""


class _OtherName(NamedTuple):
    """What the variable of an older system stands for."""

    keys: tuple[tuple[str, int], ...]
    """The options that the variable sets, each with the factor that converts to the option's unit; 0 for text."""


_OTHER_NAMES = {
    "ZRAFT_APP_NAME": _OtherName((("cluster.name", 0),)),
    "ZRAFT_LOGGING": _OtherName((("log.level", 0),)),
    "ZRAFT_ELECTION_TIMEOUT_LOWER_MILLIS": _OtherName((("election.timeout_lower_ms", 1),)),
    "ZRAFT_ELECTION_TIMEOUT_UPPER_MILLIS": _OtherName((("election.timeout_upper_ms", 1),)),
    "ZRAFT_HEARTBEAT_REPEAT_MILLIS": _OtherName((("heartbeat.interval_ms", 1),)),
    "ZRAFT_SCRIPT_LEADER_PATH": _OtherName((("hooks.leader", 0),)),
    "ZRAFT_SCRIPT_FOLLOWER_PATH": _OtherName((("hooks.follower", 0),)),
    "ZRAFT_REFRESH_RATE_MILLIS": _OtherName((("monitor.refresh_ms", 1),)),
    # In seconds. Systems with these variables use a random timeout of one to two times the value, as in the paper
    # (§9.3).
    "ZRAFT_HEARTBEAT_TIMEOUT": _OtherName((("heartbeat.interval_ms", 1_000),)),
    "ZRAFT_ELECTION_TIMEOUT": _OtherName((("election.timeout_lower_ms", 1_000), ("election.timeout_upper_ms", 2_000))),
}
VARIABLES: tuple[str, ...] = (*_OWN, *_OTHER_NAMES, CONTAINER_PORT, PRIORITY)
"""All variables that set options."""
CHANGE_VARIABLES = ("ZRAFT_CHANGE", "ZRAFT_KEY", "ZRAFT_REVISION")
"""Variables that `zraft kv watch` sets for its command."""
OTHER_VARIABLES = ("ZRAFT_CONFIG", "ZRAFT_DIR", "ZRAFT_DEBUG")
"""Variables of the command line: configuration file, run directory, and whether to show tracebacks."""
GATEWAY_VARIABLES = (
    "ZRAFT_FASTAPI_TITLE",
    "ZRAFT_FASTAPI_MAINT",
    "ZRAFT_FASTAPI_EMAIL",
    "ZRAFT_FASTAPI_DESCR",
    "ZRAFT_FASTAPI_SCHEM",
    "ZRAFT_FASTAPI_DOCS",
    "ZRAFT_API_PREFIX",
    "ZRAFT_ROOT_PATH",
    "ZRAFT_BIND_HOST",
    "ZRAFT_ADDRESS",
    "ZRAFT_HOSTNAME",
    "ZRAFT_MAIN_APP_NAME",
    "ZRAFT_RAFT_SERVICE_NAME",
    "ZRAFT_TEMPLATES_DIR",
)
"""Variables that only `zraft gateway` reads; see `zraft.gateway.variables`."""
HOOK_VARIABLES = (
    "ZRAFT_HOOK_API",
    "ZRAFT_EVENT",
    "ZRAFT_ROLE",
    "ZRAFT_PREV_ROLE",
    "ZRAFT_REASON",
    "ZRAFT_CLUSTER",
    "ZRAFT_NODE",
    "ZRAFT_TERM",
    "ZRAFT_FENCING_TOKEN",
    "ZRAFT_LEADER",
    "ZRAFT_LEADER_ENDPOINT",
    "ZRAFT_PREV_LEADER",
    "ZRAFT_LEADER_HOST",
    "ZRAFT_COMMIT_INDEX",
    "ZRAFT_HOOK_SEQ",
    "ZRAFT_TIMEOUT_MS",
    "ZRAFT_GRACE_MS",
)
"""Variables that zraft sets for hooks. zraft commands in a hook must not read them as configuration."""
TARGET_VARIABLES = ("ZRAFT_TARGET", "ZRAFT_TARGET_HOST")
"""The further variables of the `power_off` hook."""
_UNMISTAKABLE = (
    "ELECTION_TIMEOUT",
    "ELECTION_FAILBACK_",
    "HEARTBEAT_REPEAT_",
    "REFRESH_RATE_",
    "SCRIPT_",
    "HOOKS_LEADER",
    "HOOKS_FOLLOWER",
    "HOOKS_CANDIDATE",
    "HOOKS_GRACE_",
    "HOOKS_STOP_GRACE_",
    "HOOKS_YIELD_",
    "HOOKS_KILL_",
    "HOOKS_CLOCK_",
    "LIMITS_",
    "STORAGE_SNAPSHOT_",
    "SUPERVISOR_HUNG_",
    "SUPERVISOR_BACKOFF_",
    "DISCOVERY_REMOVE_",
    "COMPARISON_",
)
"""The beginnings of names that are clearly meant for zraft even without ``ZRAFT_``, and so get a warning.

Other names, such as LOG_LEVEL or Kafka's HEARTBEAT_INTERVAL_MS, may be meant for the job.
"""


class Given(NamedTuple):
    """An option and the variable that sets it."""

    key: str
    value: str | int
    variable: str


def options(env: Mapping[str, str], mistakes: list[str], warnings: list[str]) -> Iterator[Given]:
    """Yield the options that variables set, each at most once; append mistakes and warnings to the two lists."""
    given: dict[str, Given] = {}
    for name, key in _OWN.items():
        if env.get(name):
            given[key] = Given(key, env[name], name)
    for name, other in _OTHER_NAMES.items():
        if not env.get(name):
            continue
        for key, factor in other.keys:
            value = _in_unit(name, env[name], factor, mistakes)
            if value is None:
                break
            first = given.setdefault(key, Given(key, value, name))
            if str(first.value) != str(value):
                warnings.append(f"{name}: ignored for {key}, because {first.variable} is set too; unset one of them")
    warnings.extend(misspelt(env))
    yield from given.values()


def container_port(env: Mapping[str, str]) -> int | None:
    """Return the port in ``ZRAFT_CONTAINER_PORT``, or None if it is not set; raise ConfigError if it is invalid."""
    text = env.get(CONTAINER_PORT)
    if not text:
        return None
    port = int(text) if text.isascii() and text.isdigit() and len(text) <= 5 else 0  # noqa: PLR2004 - ports
    if not 1 <= port <= 65_533:  # noqa: PLR2004 - the two ports after it are used as well
        raise ConfigError(
            f"{CONTAINER_PORT}: must be a port from 1 to 65533 (peers; clients use the next one, monitors the one"
            f" after), not {text!r}"
        )
    return port


def priority(env: Mapping[str, str]) -> int | None:
    """Return the priority in ``ZRAFT_PRIORITY``, or None if it is not set; raise ConfigError if it is invalid."""
    text = env.get(PRIORITY)
    if not text:
        return None
    if not (text.isascii() and text.isdigit() and len(text) <= 3 and int(text) <= PRIORITY_MAX):  # noqa: PLR2004
        raise ConfigError(f"{PRIORITY}: must be a whole number from 0 to {PRIORITY_MAX}, not {text!r}")
    return int(text)


def read_env_file(path: str | Path, *, once: bool = True, continued: list[str] | None = None) -> dict[str, str]:
    """Read a file of ``KEY=VALUE`` lines, in the syntax of `env_file`. `once` is as for `read_text`.

    `continued` is as for `env_file.variables`. A command refuses such lines in a file that it is given. A saved job
    must still start with them.

    Raises
    ------
    ConfigError
        The file cannot be read, or some lines are not assignments; the error lists each one.
    """
    return env_file.variables(read_text(Path(path), "the environment file", once=once), str(path), continued)


def read_text(path: Path, what: str, *, once: bool = False) -> str:
    """Return the text of a file; raise ConfigError if it cannot be read or is over 1 MiB.

    With `once`, no other process needs the file and nothing changes it. Then it may be ``-``, a pipe or a device, whose
    text this process keeps for later calls.
    """
    key = Path(os.path.realpath(path.parent), path.name)  # As `Config.path` has it.
    if key in _taken:
        return _taken[key]
    if not named_files.is_special(path):
        return _text_of(path, what)
    if not once:
        raise ConfigError(
            f"{named_files.input_name(path)}: {what} is not a regular file; name a file, since it is needed again later"
        )
    _taken[key] = _text_of(path, what)
    if path == named_files.STANDARD or os.path.samestat(path.stat(), os.fstat(0)):
        named_files.use_up_standard_input()
    return _taken[key]


def _text_of(path: Path, what: str) -> str:
    try:
        if path != named_files.STANDARD and path.is_dir():
            raise ConfigError(f"{path}: {what} is not a regular file; name a file")
        with named_files.reading(path) as file:
            raw = file.read(FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        raise ConfigError(f"{path}: {what} does not exist; check the path") from None
    except OSError as error:
        raise ConfigError(f"{path}: {what} cannot be read: {error.strerror}; check its permissions") from error
    if len(raw) > FILE_BYTES_MAX:
        raise ConfigError(f"{path}: {what} is over 1 MiB; check the path")
    try:
        return raw.decode("utf-8-sig")  # Some editors write a byte order mark.
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"{path}:{line}: {what} is not UTF-8; save it as UTF-8") from error


def nearest(word: str, words: Iterable[str], prefix: str = "") -> str:
    """Return `` (did you mean X?)`` with the most similar word, or an empty text; all `words` start with `prefix`."""
    close = closest(word.removeprefix(prefix), [other.removeprefix(prefix) for other in words])
    return f" (did you mean {prefix}{close}?)" if close else ""


def closest(word: str, words: Iterable[str]) -> str | None:
    """Return the most similar of `words`; None if none is similar."""
    return next(iter(difflib.get_close_matches(word, list(words), n=1)), None)


def _in_unit(name: str, text: str, factor: int, mistakes: list[str]) -> str | int | None:
    """Return a variable's value in the unit of its option; if it is invalid, append to `mistakes` and return None."""
    if factor == 0:
        return text
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if math.isfinite(number) and number > 0:
        return max(1, round(number * factor))
    unit = "milliseconds" if factor == 1 else "seconds"
    mistakes.append(f"{name}: must be a number of {unit} above 0, not {text!r}")
    return None


def misspelt(env: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each variable that is meant for zraft, but that zraft does not read."""
    known = frozenset(
        (*VARIABLES, *OTHER_VARIABLES, *CHANGE_VARIABLES, *HOOK_VARIABLES, *TARGET_VARIABLES, *GATEWAY_VARIABLES)
    )
    for name in sorted(env):
        if name.startswith(PREFIX) and name not in known:
            similar = nearest(name, (*VARIABLES, *GATEWAY_VARIABLES), PREFIX)
            yield f"{name}: zraft has no such variable{similar}; it is ignored"
        elif name.startswith(_UNMISTAKABLE) and PREFIX + name in known and env[name] and not env.get(PREFIX + name):
            yield f"{name}: it is ignored, since it lacks the prefix; write {PREFIX}{name}"
