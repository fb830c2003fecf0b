"""The hooks for floating IPs: ``zraft-floating-ip`` with the addresses, and behind them the user's own scripts."""

from collections.abc import Sequence

from msgspec.structs import replace

from zraft.config.schema import HookProgram, Hooks
from zraft.floatingip.commandline import ON_PATH, Call

SHORT_LIMITS = {"grace_ms": 200, "yield_after_ms": 700}
"""For addresses without a command. The script lease is then 1.7 s.

`zraft.floatingip.script` shows when that outlasts the address of a killed leader.
"""
CLEANUP_MS = 5_000
"""The timeout of a follower script that only removes addresses."""
EVENTS = ("leader", "follower")


def call_of(hooks: Hooks, event: str = "leader") -> Call | None:
    """Return the call of ``zraft-floating-ip`` in a hook; None if the hook is missing, or another program."""
    program = hooks.program(event)
    return None if program is None else Call.of(program.run)


def addresses_of(hooks: Hooks) -> tuple[str, ...]:
    """Return the floating IPs of the leader script, without prefix lengths."""
    call = call_of(hooks)
    return () if call is None else call.ips


def has_service(hooks: Hooks) -> bool:
    """Return whether a leader script of the user runs behind floating IPs."""
    call = call_of(hooks)
    return call is not None and bool(call.command)


def has_only_addresses(hooks: Hooks) -> bool:
    """Return whether leader and follower script hold floating IPs, and run no command."""
    return all((call := call_of(hooks, event)) is not None and not call.command for event in EVENTS)


def with_addresses(hooks: Hooks, addresses: Sequence[str]) -> Hooks:
    """Return the hooks with these addresses, in place of earlier ones, before the scripts that they have."""
    leader, follower = (hooks.program(event) for event in EVENTS)
    leader = _wrapped(leader or HookProgram(()), addresses)
    follower = _wrapped(follower or HookProgram((), timeout_ms=CLEANUP_MS), addresses)
    return replace(hooks, leader=replace(leader, mode=leader.mode or "service"), follower=follower)


def without_addresses(hooks: Hooks) -> Hooks:
    """Return the hooks with only the user's own scripts."""
    for event in EVENTS:
        if (program := hooks.program(event)) is not None and (call := Call.of(program.run)) is not None:
            # The holder has searched the command on the PATH, or in the script's directory.
            run = call.command if call.command and call.command[0].startswith("/") else (ON_PATH[0], *call.command)
            mode = program.mode or ("service" if event == "leader" else None)
            hooks = replace(hooks, **{event: replace(program, run=run, mode=mode) if call.command else None})
    return hooks


def _wrapped(program: HookProgram, addresses: Sequence[str]) -> HookProgram:
    call = Call.of(program.run) or Call((), program.run)
    return replace(program, run=call._replace(addresses=tuple(addresses)).run)
