"""The protocol between node, guard and keeper: one JSON object per line, over two pipes.

A reader can skip an invalid line and continue with the next, and people can read the lines with ``strace``. The guard
must start fast, so this module needs no other library. Every message has a `kind`. Its other fields are exactly
those of the tables; any other message is rejected as a whole.

Orders, from the node to the guard. Times are in milliseconds of `zraft.system.clock`:

=======  =====================================================================================================
run      seq, event, argv, env, cwd, user, timeout_ms, grace_ms, deadline_ms, script_lease, follows, afterwards,
         retries, ends_at_exit, daemon_within_ms, signal_to, stop_signal, ends_at_failure, names_programs,
         needs_clean_stop, spares_daemon, exit_code_stands:
         run `argv` once no earlier hook is left. These may be null: `user` (the user
         of the node), `timeout_ms`, and `follows`, the ``leader`` run that this run cleans up after. The following
         belong to ``leader`` runs, and are null for all others. `deadline_ms`: when the script lease ends.
         `script_lease`: its term, two secrets of 32 bytes in hex (released, died), and lasting: whether the
         effects of the hook outlast it. `afterwards`: a whole run
         order without ZRAFT_REASON, for the cleanup that the guard starts by itself when the deadline passes or the
         node dies. These may be left out: `retries`, whether this run is repeated if it fails, so that a lease waits
         for the retries of its cleanup; `ends_at_exit`, whether the exit of the hook ends its other processes, unless
         it exits with 0 before `daemon_within_ms`; `signal_to`, a `SignalTo`, by default ``all``; `stop_signal`, the
         number of the signal in place of SIGTERM; `ends_at_failure`, whether an exit with an error soon ends the other
         processes; and `names_programs`, which asks for the field `programs` in reports. With `needs_clean_stop`, the
         lease of a ``leader`` run is released only after a cleanup has succeeded, and the peers get signs of life
         meanwhile. A cleanup with that field must succeed before the lease that it closes is released. A cleanup with
         `spares_daemon` runs before the processes of a leader hook that has exited with 0 get their signal. With
         `exit_code_stands`, a hook that has exited with 0 has succeeded, even if processes of it run into the timeout
renew    seq, n, deadline_ms, order: extend the lease of that ``leader`` run to the deadline, or remove the deadline
         if it is null. `order` lists the nodes that should campaign if this node dies, the preferred one first
end      no fields: end the leader hook and its lease, and drop a waiting ``leader`` run
finish   seq, grace_ms: send that ``leader`` run its stop signal, and SIGKILL after `grace_ms`, but leave its lease
         open. Any other end of the run moves SIGKILL forward to the run's own grace period, without a second signal.
         So does another `finish` whose `grace_ms` is null, which the node sends after a fault. The node also ends
         runs of other events in this way
forget   no fields: no cleanup is pending, since the node has changed its job. Closed leases no longer wait for one
strays   stop_signal, grace_ms, after_cleanup: end what is left of the job of an earlier guard, before the first hook,
         or when the first cleanup has exited
ping     n
watch    limit_ms: from now on, kill the node if it sends no order for so long; 0 ends that, and so does `stop`
stop     no fields: as `end`; then let other hooks finish, start the waiting run, and exit. A second `stop` ends all
         hooks
secret   keys: the secret keys of the nodes, with which the notices are encrypted; before the first `peers`
peers    node, boot_id, cluster_id, endpoints, path: the peers that get notices of ended leases, and the sender of these
         notices. Both numbers are in hex. `path` is the ``sys.path`` of the node, from which the guard now loads ZeroMQ
=======  =====================================================================================================

Reports, from the guard to the node:

========  ====================================================================================================
ready     pid, locked, nice: of the guard; whether its memory is locked, and its nice value
pong      n: of the ping
renewed   n, late_ms: of the order; the longest delay of the guard's timer since the last such report
waiting   what: the reason why no hook can start yet
strays    text: what the guard does about the processes of that order
started   seq, pid, links, release, at_ms: of the hook; the pid is also its process group and session. `links` is the
          snapshot of `zraft.system.links` that the run follows, if its variables have asked for one or given one.
          They may also ask for the name of its release
output    seq, stream, line, cut, holder, at_ms: a line of ``stdout`` or ``stderr``, and how many bytes were cut off
          its end. With `holder`, one of `HOLDER_REPORTS`, the line is the text of that report, and is never dropped
dropped   seq, lines, at_ms: so many lines of output were dropped at this point
exited    seq, exit_code, signal, duration_ms, left, programs, at_ms: the hook has exited, but these of its
          processes are left. `programs` has the names of the topmost ones; if those change, the report is repeated
stuck     seq, pids, at_ms: processes of the hook that SIGKILL has not ended yet; `ended` waits for them
ended     seq, exit_code, signal, duration_ms, reason, late_ms, cut_short, needed_sigkill, ended_leftovers,
          daemon_exit, at_ms: no process of the hook is left. Exit code or signal is null, or both if unknown. `reason`
          is exit, or why the hook was killed: end, replaced, timeout, deadline, stop, node_died, keeper_died, finish,
          fault. `late_ms`: how long after its deadline it was ended. `cut_short` is present only if another reason has
          replaced finish, and `daemon_exit` only if the hook's daemon is gone: it is the exit code, or the
          negative signal. Two more are present only if true: `needed_sigkill`, and `ended_leftovers` for such a timeout
          with `exit_code_stands`
skipped   seq, reason, at_ms: the run was never started: newer, end, deadline, stop, or done (by the guard itself)
failed    seq, exit_code, reason, release, at_ms: the hook could not be started. Exit code 127: not found; 126: not
          executable; null: neither
released  term, secret: nothing is left of the hook of that lease, and the secret proves it
rejected  reason: an order was invalid, and was ignored
========  ====================================================================================================

`at_ms` is the time of the event in milliseconds since 1970, since a suspended node reads the report later. Guard and
keeper use the same format, with the messages in `KEEPER_ORDERS` and `KEEPER_REPORTS`.

After an upgrade of the package, a running guard starts keepers of the new version, and fails on a field that it does
not know. So a keeper or address holder does or reports something new only if its order asks for it.

Terms in the tables: `seq` is the number of a run. A *cleanup* is the run of the follower hook, or of the stop hook,
that undoes a ``leader`` run. A *notice* tells the peers that a lease has ended, and a *sign of life* that this host is
still stopping its service. The *address holder* is ``zraft-floating-ip``, which wraps the user's command.
"""

import json
import os
from collections.abc import Callable, Mapping
from typing import Any, Literal, NotRequired, TypedDict

from zraft.system.process_tree import SignalTo

Message = dict[str, Any]
"""An order or report: `kind` and its fields."""


class LeaseClaim(TypedDict):
    """The script lease in the order of a ``leader`` run."""

    term: int
    released: str
    """The secret that proves that the lease has ended."""
    died: str
    """The secret that proves that the node has exited too."""
    lasting: bool
    """Whether the hook's effects outlast it."""


class RunOrder(TypedDict):
    """The order ``run``."""

    kind: Literal["run"]
    seq: int
    event: str
    argv: list[str]
    env: dict[str, str]
    cwd: str
    user: Mapping[str, Any] | None
    timeout_ms: int | None
    grace_ms: int
    deadline_ms: int | None
    script_lease: LeaseClaim | None
    follows: int | None
    afterwards: RunOrder | None
    retries: NotRequired[bool]
    ends_at_exit: NotRequired[bool]
    daemon_within_ms: NotRequired[int]
    signal_to: NotRequired[SignalTo]
    stop_signal: NotRequired[int]
    ends_at_failure: NotRequired[bool]
    names_programs: NotRequired[bool]
    needs_clean_stop: NotRequired[bool]
    spares_daemon: NotRequired[bool]
    exit_code_stands: NotRequired[bool]


class EndOrder(TypedDict):
    """The order ``end``."""

    kind: Literal["end"]


class ForgetOrder(TypedDict):
    """The order ``forget``."""

    kind: Literal["forget"]


class FinishOrder(TypedDict):
    """The order ``finish``."""

    kind: Literal["finish"]
    seq: int
    grace_ms: int | None


ScriptOrder = RunOrder | EndOrder | ForgetOrder | FinishOrder
FINISH = "finish"
"""The reason of a planned stop. The lease still applies to such a run, and any other reason replaces this one."""


MESSAGE_BYTES_MAX = 1 << 20
"""Longest accepted line. The environment of a hook is much smaller."""
_INTEGER_MAX = 1 << 63
_NUMBER_DIGITS_MAX = 16
_SECRET_DIGITS = 64
_NICE = range(-20, 20)
_LEADER_ONLY_FIELDS = ("deadline_ms", "script_lease", "afterwards")
"""Fields that only ``leader`` runs have."""
SCRIPT_OPTIONS = (
    "ends_at_exit",
    "daemon_within_ms",
    "signal_to",
    "stop_signal",
    "ends_at_failure",
    "names_programs",
    "exit_code_stands",
)
"""The optional fields of a run that the guard passes on to the keeper."""
_OPTIONAL_IN_REPORTS = ("links", "release", "cut_short", "daemon_exit", "needed_sigkill", "ended_leftovers")
_OPTIONAL = {"retries", "needs_clean_stop", "spares_daemon", *SCRIPT_OPTIONS, *_OPTIONAL_IN_REPORTS}
"""Fields that may be left out."""
HOLDER_CHANNEL = "_ZRAFT_REPORTS"
"""If a run has this variable, the keeper sets it to the descriptor of a pipe for `HOLDER_REPORTS`."""

Check = Callable[[object], bool]


def _is_integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value < _INTEGER_MAX


def _is_integer_or_null(value: object) -> bool:
    return value is None or _is_integer(value)


def _is_exit_status(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and abs(value) < _INTEGER_MAX


def _is_text(value: object) -> bool:
    return isinstance(value, str) and "\0" not in value


def _is_argv(value: object) -> bool:
    return isinstance(value, list) and bool(value) and bool(value[0]) and all(_is_text(word) for word in value)


def _is_environment(value: object) -> bool:
    return isinstance(value, dict) and all(
        _is_text(name) and name and "=" not in name and _is_text(text) for name, text in value.items()
    )


def _is_line(value: object) -> bool:
    return isinstance(value, str)


def _is_pids(value: object) -> bool:
    return isinstance(value, list) and all(_is_integer(pid) for pid in value)


def _is_flag(value: object) -> bool:
    return isinstance(value, bool)


def _is_nice(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and value in _NICE


def _is_texts(value: object) -> bool:
    return isinstance(value, list) and all(map(_is_text, value))


def _is_endpoints(value: object) -> bool:
    return isinstance(value, dict) and all(_is_text(node) and _is_text(where) for node, where in value.items())


def _is_hex(value: object, digits_max: int) -> bool:
    return isinstance(value, str) and 0 < len(value) <= digits_max and set(value) <= set("0123456789abcdef")


def _is_number_in_hex(value: object) -> bool:
    return _is_hex(value, _NUMBER_DIGITS_MAX)


def _is_secret(value: object) -> bool:
    return _is_hex(value, _SECRET_DIGITS) and isinstance(value, str) and len(value) == _SECRET_DIGITS


def _is_user_or_null(value: object) -> bool:
    return value is None or _has({"uid": _is_integer, "gid": _is_integer, "groups": _is_pids}, value)


def _is_lease_or_null(value: object) -> bool:
    fields = {"term": _is_integer, "released": _is_secret, "died": _is_secret, "lasting": _is_flag}
    return value is None or _has(fields, value)


def _is_afterwards_or_null(value: object) -> bool:
    """Return whether this is a whole run order that may follow a ``leader`` run. The guard adds the reason later."""
    if value is None:
        return True
    if not isinstance(value, dict) or value.get("kind") != "run" or flaw(value, ORDERS) is not None:
        return False
    return value["event"] != "leader" and "ZRAFT_REASON" not in value["env"]


def _has(fields: Mapping[str, Check], value: object) -> bool:
    """Return whether `value` has exactly these fields, each with a valid value."""
    return (
        isinstance(value, dict)
        and value.keys() == fields.keys()
        and all(check(value[name]) for name, check in fields.items())
    )


_RESULT: dict[str, Check] = {
    "seq": _is_integer,
    "exit_code": _is_integer_or_null,
    "signal": _is_integer_or_null,
    "duration_ms": _is_integer,
}

Kinds = Mapping[str, Mapping[str, Check]]
"""A schema: for each kind of message, its fields, each with the check of its value."""

_HOLDER_FIELDS: Kinds = {
    "started": {"pid": _is_integer},
    "exited": {"exit_code": _is_integer},
    "succeeded": {"duration_ms": _is_integer, "has_processes": _is_flag},
    "left": {"pids": _is_pids},
    "gone": {"were_killed": _is_flag},
    "daemon_ended": {"daemon_exit": _is_exit_status},
    "lost": {},
}
HOLDER_REPORTS: Kinds = {kind: {**fields, "line": _is_line} for kind, fields in _HOLDER_FIELDS.items()}
"""The fields of each report from the holder of floating IPs to its keeper, about the user's command.

`exited` says that the addresses outlast the command, and `succeeded` that a service has exited with 0. `left` and
`gone` are about the processes that outlive it, and `crashed` says that the last of them was a daemon that has crashed.
The keeper moves `line`, the text for the log, into the report `output`. `lost` says that an address cannot be held, so
a stop grace no longer applies. Only its line goes on to the guard.
"""


def _is_holder_report(value: object) -> bool:
    return flaw(value, _HOLDER_FIELDS) is None


_RUN_REPORTS: Kinds = {
    "started": {"seq": _is_integer, "pid": _is_integer, "links": _is_text, "release": _is_text},
    "output": {
        "seq": _is_integer,
        "stream": _is_text,
        "line": _is_line,
        "cut": _is_integer,
        "holder": _is_holder_report,
    },
    "dropped": {"seq": _is_integer, "lines": _is_integer},
    "exited": {**_RESULT, "left": _is_pids, "programs": _is_texts},
    "stuck": {"seq": _is_integer, "pids": _is_pids},
    "ended": {
        **_RESULT,
        "reason": _is_text,
        "late_ms": _is_integer,
        "cut_short": _is_flag,
        "needed_sigkill": _is_flag,
        "ended_leftovers": _is_flag,
        "daemon_exit": _is_exit_status,
    },
    "failed": {"seq": _is_integer, "exit_code": _is_integer_or_null, "reason": _is_line, "release": _is_text},
    "skipped": {"seq": _is_integer, "reason": _is_text},
}
TIMED = ("started", "ended", "skipped", "failed")
"""The reports that always contain the time of the event."""
DURING_A_RUN = ("output", "dropped", "exited", "stuck")
"""The reports that contain it unless they are about a health check."""

ORDERS: Kinds = {
    "run": {
        "seq": _is_integer,
        "event": _is_text,
        "argv": _is_argv,
        "env": _is_environment,
        "cwd": _is_text,
        "user": _is_user_or_null,
        "timeout_ms": _is_integer_or_null,
        "grace_ms": _is_integer,
        "deadline_ms": _is_integer_or_null,
        "script_lease": _is_lease_or_null,
        "follows": _is_integer_or_null,
        "afterwards": _is_afterwards_or_null,
        "retries": _is_flag,
        "needs_clean_stop": _is_flag,
        "spares_daemon": _is_flag,
        "exit_code_stands": _is_flag,
        "ends_at_exit": _is_flag,
        "daemon_within_ms": _is_integer,
        "signal_to": tuple(SignalTo).__contains__,
        "stop_signal": _is_integer,
        "ends_at_failure": _is_flag,
        "names_programs": _is_flag,
    },
    "renew": {"seq": _is_integer, "n": _is_integer, "deadline_ms": _is_integer_or_null, "order": _is_texts},
    "end": {},
    "forget": {},
    "finish": {"seq": _is_integer, "grace_ms": _is_integer_or_null},
    "strays": {"stop_signal": _is_integer, "grace_ms": _is_integer, "after_cleanup": _is_flag},
    "ping": {"n": _is_integer},
    "watch": {"limit_ms": _is_integer},
    "stop": {},
    "secret": {"keys": _is_texts},
    "peers": {
        "node": _is_text,
        "boot_id": _is_number_in_hex,
        "cluster_id": _is_number_in_hex,
        "endpoints": _is_endpoints,
        "path": _is_texts,
    },
}
"""The fields of each order, with a check for each value."""

REPORTS: Kinds = {
    "ready": {"pid": _is_integer, "locked": _is_flag, "nice": _is_nice},
    "pong": {"n": _is_integer},
    "strays": {"text": _is_line},
    "renewed": {"n": _is_integer, "late_ms": _is_integer},
    "waiting": {"what": _is_line},
    **{kind: {**_RUN_REPORTS[kind], "at_ms": _is_integer} for kind in _RUN_REPORTS},
    "released": {"term": _is_integer, "secret": _is_secret},
    "rejected": {"reason": _is_line},
}
"""The fields of each report, with a check for each value."""

KEEPER_ORDERS: Kinds = {
    "run": {
        **{name: ORDERS["run"][name] for name in ("seq", "argv", "env", "cwd", "user", "timeout_ms", "grace_ms")},
        **{name: ORDERS["run"][name] for name in SCRIPT_OPTIONS},
        "nice": _is_nice,
    },
    "until": {"deadline_ms": _is_integer_or_null},
    "park": {},
    "end": {"reason": _is_text, "grace_ms": _is_integer},
}
"""The fields of each order from the guard to a keeper.

`run` is its only run, with the hook's nice value. `until` says when the lease ends, in case the guard is stopped.
`park` says that the run now only waits for its cleanup.
"""
KEEPER_WAIT_MS = 100
"""How long after the last known lease deadline a keeper ends the hook by itself.

A renewal by less needs no order, so there are only a few a second.
"""

KEEPER_REPORTS: Kinds = {
    **{kind: fields for kind, fields in _RUN_REPORTS.items() if kind != "skipped"},
    "killing": {},
    "escaped": {},
}
"""The fields of each report from a keeper to the guard.

`killing` says that SIGKILL was sent. `escaped` comes before `ended` if a process of the hook may be left that this
system cannot end.
"""


def flaw(message: object, kinds: Kinds) -> str | None:
    """Return why `message` is not valid under `kinds`; None if it is."""
    if not isinstance(message, dict):
        return "not an object"
    kind = message.get("kind")
    if not isinstance(kind, str) or kind not in kinds:
        return f"unknown kind {str(kind)[:40]!r}"
    fields = kinds[kind]
    if message.keys() != {"kind", *fields}:  # Some fields are missing, which may be permitted, or unknown.
        optional = {"at_ms", "holder", "programs"} if kind in DURING_A_RUN else _OPTIONAL
        if missing := fields.keys() - message.keys() - optional:
            return f"{kind} without {', '.join(sorted(missing))}"
        if unknown := message.keys() - fields.keys() - {"kind"}:
            return f"{kind} with {', '.join(sorted(unknown))[:80]}"
    wrong = [name for name, check in fields.items() if name in message and not check(message[name])]
    # Only the node's order "run" has the field "script_lease". For other hooks, the leader's fields must be null.
    if not wrong and "script_lease" in fields and message["event"] != "leader":
        wrong = [name for name in _LEADER_ONLY_FIELDS if message[name] is not None]
    return f"{kind} with a wrong {', '.join(wrong)}" if wrong else None


_as_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


def encode(message: Mapping[str, object]) -> bytes:
    """Return the line for `message`. It is ASCII, so that environment variables that are not UTF-8 arrive unchanged."""
    return _as_json(message).encode("ascii") + b"\n"


class Writer:
    """Writes messages into a non-blocking pipe. Messages that do not fit wait here, in order.

    From `backlog_bytes_max` on, `offer` refuses messages. `put` never does, so its callers must limit what they send.
    """

    def __init__(self, fd: int, backlog_bytes_max: int) -> None:
        self._fd = fd
        self._max = backlog_bytes_max
        self._backlog = bytearray()
        """Bytes not written yet."""
        self._starts_within = False
        """The first bytes of the backlog are the rest of a message."""
        self.broken = False
        """The other end is closed, so no further message will be read. Never reset."""

    @property
    def backlog_bytes(self) -> int:
        """Number of bytes that wait to be written."""
        return len(self._backlog)

    def offer(self, message: Mapping[str, object]) -> bool:
        """Send `message` unless the backlog is too large; return whether it was accepted."""
        if len(self._backlog) >= self._max:
            return False
        self.put(message)
        return True

    def put(self, message: Mapping[str, object]) -> None:
        """Send `message`, even if the backlog is large."""
        self._backlog += encode(message)
        self.flush()

    def put_first(self, message: Mapping[str, object]) -> None:
        """Send `message` ahead of the backlog. The reader counts on a quick answer, however much output there is."""
        # A message that is half written must be completed first.
        start = self._backlog.index(b"\n") + 1 if self._starts_within else 0
        self._backlog[start:start] = encode(message)
        self.flush()

    def flush(self) -> None:
        """Write as much as the pipe accepts, without blocking."""
        try:
            while self._backlog and not self.broken:
                written = os.write(self._fd, self._backlog)
                self._starts_within = not self._backlog.endswith(b"\n", 0, written)
                del self._backlog[:written]
        except BlockingIOError:
            return
        except BrokenPipeError:
            self.broken = True
        if self.broken:
            self._backlog.clear()
            self._starts_within = False


class Decoder:
    """Turns bytes, in pieces of any size, into messages, and into an error text for each invalid line.

    `kinds` has the messages that this end of the pipe accepts, such as `ORDERS` or `REPORTS`.
    """

    def __init__(self, kinds: Kinds) -> None:
        self._kinds = kinds
        self._pending = bytearray()
        """The beginning of an incomplete line; limited in size."""
        self._skipping = False
        """The current line is too long, and its rest is skipped."""

    def feed(self, data: bytes) -> tuple[list[Message], list[str]]:
        """Add `data`; return the messages that are now complete, and an error text for each invalid line."""
        messages: list[Message] = []
        mistakes: list[str] = []
        *whole, rest = (bytes(self._pending) + data).split(b"\n")
        for line in whole:
            if self._skipping:
                self._skipping = False
            elif len(line) > MESSAGE_BYTES_MAX:
                mistakes.append(f"a line of more than {MESSAGE_BYTES_MAX} bytes")
            elif line:
                self._take(line, messages, mistakes)
        if len(rest) > MESSAGE_BYTES_MAX and not self._skipping:
            mistakes.append(f"a line of more than {MESSAGE_BYTES_MAX} bytes")
            self._skipping = True
        self._pending[:] = b"" if self._skipping else rest
        return messages, mistakes

    def _take(self, line: bytes, messages: list[Message], mistakes: list[str]) -> None:
        try:
            message = json.loads(line.decode())
        except (ValueError, RecursionError) as error:
            mistakes.append(f"not JSON: {str(error)[:80]}")
            return
        if isinstance(message, dict):
            message = upgraded(message)
        wrong = flaw(message, self._kinds)
        if wrong is None:
            messages.append(message)
        else:
            mistakes.append(wrong)


def upgraded(order: Message) -> Message:
    """Return an order in today's words, if it is of 0.22: to a keeper, or to the guard that replaces a dead one."""
    if "is_service" not in order:
        return order
    names = {"is_service": "ends_at_exit", "office": "script_lease"}
    kept = {names.get(name, name): value for name, value in order.items() if not name.startswith("signals_")}
    return kept | {"signal_to": SignalTo.of(order)}
