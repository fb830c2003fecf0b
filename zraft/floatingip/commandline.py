"""The command line of ``zraft-floating-ip``, and what else the program and its node tell each other."""

import os
from collections.abc import Mapping, Sequence
from ipaddress import ip_address
from typing import NamedTuple

PROGRAM = "zraft-floating-ip"
ON_PATH = ("/usr/bin/env", PROGRAM)
"""How a configuration names the program."""
EVENTS = ("leader", "follower", "stop", "candidate", "leader_changed")
SETTING = "_ZRAFT_COMMAND"
"""The variable in which a node passes the `user`, `cwd` and `env` of the command, and how that may end."""
STOP_SETTING = "_ZRAFT_STOP"
"""The variable in which a node tells any script with ``sigterm: main`` how it is stopped, in the form of `SETTING`.

It is for a holder that a script starts by itself. That holder gets the stop signal alone, so it must pass it on.
"""
_PIECE = 100_000
"""Linux refuses a variable of over 128 KiB (MAX_ARG_STRLEN). So a long `SETTING` goes on in numbered variables."""
PREFIX = "floating-ip: "
LEFT, NONE_LEFT = f"{PREFIX}the command has exited, but left process ", f"{PREFIX}those processes have ended"
"""The lines from which the node learns that processes outlive the command. The first goes on with their ids."""
KILLED = f"{NONE_LEFT}: they were killed at the time limit"
STARTED = f"{PREFIX}the command has pid "
EXITED = f"{PREFIX}the addresses stay; the command has ended with exit code "
SUCCEEDED = f"{PREFIX}the command has exited with 0 after "
"""For a service. The line goes on with the milliseconds, and with `WITH_PROCESSES` if it has left any."""
WITH_PROCESSES = ", and has left processes"
CRASHED = f"{PREFIX}the command's daemon has crashed: "
RUN_AGAIN = 75
"""Exit code of a script that asks to be run again (EX_TEMPFAIL of sysexits)."""
CANNOT_RUN = (126, 127)
"""Exit codes of a script that cannot be run at all. `on_failure` applies neither to these nor to `RUN_AGAIN`."""


def said(words: str, line: str) -> str:
    """Return what follows the program's `words` in a line. An unfinished line of the command may precede them."""
    return line.partition(words)[2]


def setting_variables(text: str) -> dict[str, str]:
    """Return the variables that carry an ASCII text as the `SETTING`."""
    pieces = [text[at : at + _PIECE] for at in range(0, len(text), _PIECE)]
    return {_piece_name(number): piece for number, piece in enumerate(pieces)}


def setting_text(variables: Mapping[str, str]) -> str:
    """Return the text that `setting_variables` has divided; empty outside a hook."""
    pieces: list[str] = []
    while (piece := variables.get(_piece_name(len(pieces)))) is not None:
        pieces.append(piece)
    return "".join(pieces)


def _piece_name(number: int) -> str:
    return f"{SETTING}_{number}" if number else SETTING


class Call(NamedTuple):
    """The arguments of the program."""

    addresses: tuple[str, ...]
    command: tuple[str, ...] = ()
    event: str = ""
    """The event, if it follows the addresses. With a command, the node's four arguments belong to that."""
    expires: bool = True
    """False for ``--oneshot``."""
    program: tuple[str, ...] = ON_PATH

    @classmethod
    def parse(cls, arguments: Sequence[str], program: tuple[str, ...] = ON_PATH) -> "Call":
        """Read ``[--oneshot] ADDRESS... [EVENT ... | -- COMMAND...]``."""
        expires = not arguments or arguments[0] != "--oneshot"
        words = (*arguments[0 if expires else 1 :], "")
        end = next((at for at, word in enumerate(words) if word in ("--", *EVENTS)), len(words) - 1)
        command, event = (words[end + 1 : -1], "") if words[end] == "--" else ((), words[end])
        return cls(words[:end], command, event, expires, program)

    @classmethod
    def of(cls, run: Sequence[str]) -> "Call | None":
        """Return the call in the ``run`` of a hook; None if that is another program."""
        length = 2 if tuple(run[:2]) == ON_PATH else 1 if run and os.path.basename(run[0]) == PROGRAM else 0
        return cls.parse(run[length:], tuple(run[:length])) if length else None

    @property
    def ips(self) -> tuple[str, ...]:
        """The addresses without prefix lengths and interfaces, in their usual spelling if they are valid."""
        return tuple(_usual(each.strip().partition("/")[0]) for each in self.addresses)

    @property
    def run(self) -> tuple[str, ...]:
        """The ``run`` of a hook that makes this call."""
        end = ("--", *self.command) if self.command else (self.event,) if self.event else ()
        return (*self.program, *(() if self.expires else ("--oneshot",)), *self.addresses, *end)


def _usual(text: str) -> str:
    try:
        return str(ip_address(text))
    except ValueError:
        return text
