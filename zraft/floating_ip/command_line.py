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
"""The variable in which a node passes the settings of the user's command: `user`, `cwd`, `env`, and how it may end."""
STOP_SETTING = "_ZRAFT_STOP"
"""The variable in which a node tells a leader hook how it is stopped, unless that is by ``sigterm: all``.

It is for an address holder that the user's hook starts by itself. Only that address holder gets the stop signal, so it
must pass the signal on. The form is that of `SETTING`.
"""
_PIECE = 100_000
"""The most characters of `SETTING` in one variable. The rest continues in numbered variables.

Linux refuses a variable of over 128 KiB (MAX_ARG_STRLEN).
"""
PREFIX = "floating-ip: "
"""Begins the program's own lines of output."""
RUN_AGAIN = 75
"""Exit code of a hook that asks to be run again (EX_TEMPFAIL of sysexits)."""
CANNOT_RUN = (126, 127)
"""Exit codes of a hook that cannot be run at all. `on_failure` applies neither to these nor to `RUN_AGAIN`."""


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
    """The arguments of one call of the program."""

    addresses: tuple[str, ...]
    command: tuple[str, ...] = ()
    event: str = ""
    """The hook's event, which a node appends after the addresses. With a command, the node's arguments go to that."""
    expires: bool = True
    """Whether the addresses have a lifetime, and need renewals; False for ``--oneshot``."""
    program: tuple[str, ...] = ON_PATH

    @classmethod
    def parse(cls, arguments: Sequence[str], program: tuple[str, ...] = ON_PATH) -> Call:
        """Read ``[--oneshot] ADDRESS... [EVENT ... | -- COMMAND...]``."""
        expires = not arguments or arguments[0] != "--oneshot"
        words = tuple(arguments if expires else arguments[1:])
        for at, word in enumerate(words):  # The addresses end at "--", or at the name of an event.
            if word == "--":
                return cls(words[:at], words[at + 1 :], "", expires, program)
            if word in EVENTS:
                return cls(words[:at], (), word, expires, program)
        return cls(words, (), "", expires, program)

    @classmethod
    def of(cls, run: Sequence[str]) -> Call | None:
        """Return the call in the ``run`` of a hook; None if that is another program."""
        if tuple(run[:2]) == ON_PATH:
            program_words = 2
        elif run and os.path.basename(run[0]) == PROGRAM:
            program_words = 1
        else:
            program_words = 0
        return cls.parse(run[program_words:], tuple(run[:program_words])) if program_words else None

    @property
    def ips(self) -> tuple[str, ...]:
        """The addresses without prefix lengths and interfaces, in their usual spelling if they are valid."""
        return tuple(_usual(each.strip().partition("/")[0]) for each in self.addresses)

    @property
    def run(self) -> tuple[str, ...]:
        """The ``run`` of a hook that makes this call."""
        if self.command:
            end = ("--", *self.command)
        else:
            end = (self.event,) if self.event else ()
        options = () if self.expires else ("--oneshot",)
        return (*self.program, *options, *self.addresses, *end)


def _usual(text: str) -> str:
    """Return an IP address in its canonical spelling; any other text unchanged."""
    try:
        return str(ip_address(text))
    except ValueError:
        return text
