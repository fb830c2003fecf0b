"""The program ``zraft-floating-ip``; `HELP` has its use. As the leader hook, it is the *address holder*.

Two hosts do not have an address at once:

* The program removes the addresses before it exits, and the next leader hook starts after that exit.
* If the program alone is killed, the next leader starts at once. So the program first waits until no neighbour answers
  for an address. The follower hook of the old leader removes the addresses meanwhile.
* If all of zraft is killed, the kernel ends the lifetime of an address. It checks lifetimes at most once a second
  (``check_lifetime`` in net/ipv4/devinet.c), so that takes up to 2 s.

The worst case is an address holder that is partitioned, and is killed at the last moment. Count from its last answered
heartbeat, with the short limits. The address lasts 3.4 s: 0.7 s until the node gives the job up, 0.2 s of grace, 0.5 s
of kill margin, and 2 s for the kernel. The next leader starts after at least the script lease, 1.7 s, and then waits up
to 2.5 s while the old host answers for the address. That is 4.2 s. With any limits, the lease covers the first three
parts, and the 2.5 s cover the kernel. So the bound holds if the old host answers on the link of the address. If it
cannot, and is also killed, the two may overlap by 2 s.

A stop grace does not change this bound. The addresses stay during a planned stop, but so does the lease, and after a
fault the keeper or the guard kills this program as usual. The program also has its own timer for SIGKILL, in case both
freeze. The keeper's SIGTERM sets that to the stop grace. At any end other than a planned stop, the keeper also sends
SIGURG, which sets it to the short grace period. Without a stop grace, the program ignores SIGURG, as any process does.
If the user's hook starts the program by itself, it gets no SIGURG, so after a fault only the keeper or the guard kills
it in time.

A daemon that waits for its follower hook does not change the bound either. The keeper sends SIGWINCH, at which this
program removes the addresses and renews them no more. It stays only as the parent of the daemon, and is ended after
that hook. Even if it missed the signal, the lease would cover that time (step 12 in `zraft.hooks.deciding.guarantee`).
"""

import os
import signal
import sys
import time
from collections.abc import Sequence
from functools import partial
from math import inf
from typing import NoReturn

from zraft.errors import ConfigError, ZraftError
from zraft.floating_ip.address import FloatingIp, parse_all, remove
from zraft.floating_ip.command_line import PROGRAM, Call
from zraft.floating_ip.holder import FIRST_ANNOUNCEMENTS, RENEW_EVERY_S, Holder
from zraft.floating_ip.service import Service, stop_setting
from zraft.system.execute import NOT_RUNNABLE
from zraft.system.signal_queue import SignalQueue

HELP = f"""\
Usage: {PROGRAM} ADDRESS/PREFIX[@INTERFACE]... [-- COMMAND [ARGUMENT]...]

Hold IP addresses on this host, until SIGTERM or until COMMAND has ended.

All addresses are there before COMMAND starts. If an address cannot be held,
COMMAND is ended, and the exit code is 1. Otherwise it is that of COMMAND, or
126 for wrong arguments. If another host answers for an address, the program
waits 2.5 s, warns, and takes the address anyway.

As the leader hook of zraft, the program does the same. As any other hook,
it removes the addresses, and then runs COMMAND. zraft init --floating-ip writes
these hooks. It needs root, or CAP_NET_ADMIN and CAP_NET_RAW.

Options:
  --oneshot  Add the addresses without a lifetime, and exit. Must come first.
  --help     Show this text.

See: zraft help floating-ip"""
_FROM_KEEPER = signal.Signals(stop_setting().get("stop_signal", signal.SIGTERM))
"""The signal with which the keeper stops this program."""
_STOP = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, _FROM_KEEPER}


def run() -> NoReturn:
    """Run the installed command."""
    sys.exit(main(sys.argv[1:]))  # noqa: TID251 - a failover waits for this start, so it loads no typer


def main(arguments: list[str]) -> int:
    """Run the program, and return its exit code."""
    call = Call.parse(arguments)
    if {"--help", "-h"} & {*call.addresses}:
        print(HELP)
        return 0
    try:
        addresses = parse_all(call.addresses)
        if call.command and not call.expires:
            raise ConfigError("--oneshot takes no command; for a command that exits, set mode: oneshot in the hook")
    except ConfigError as error:
        _warn(f"{error}; see {PROGRAM} --help")
        return NOT_RUNNABLE
    service = Service(call.command, call.ips) if call.command else None
    try:
        # Outside of any hook, the program acts as the leader hook does.
        if (call.event or os.environ.get("ZRAFT_EVENT", "leader")) != "leader":
            return _follow(addresses, service, expires=call.expires)
        return _lead(addresses, service) if call.expires else _add_once(addresses)
    except (ZraftError, OSError) as error:
        _warn(str(error))
        return 1


def _follow(addresses: Sequence[FloatingIp], service: Service | None, *, expires: bool) -> int:
    """Run as any hook but the leader hook: remove the addresses, and then become the command, if there is one."""
    try:
        kept = remove(addresses, expires=expires)
    except ZraftError as error:
        if service is None:
            raise
        _warn(str(error))  # The addresses expire anyway, but only the command can stop the user's service.
    else:
        for each in addresses:
            _say(f"{each.address} stays: {kept[each]}" if each in kept else f"{each.address} is not here")
    if service is not None:
        service.become(os.getppid())
    return 0


def _lead(addresses: Sequence[FloatingIp], service: Service | None) -> int:
    """Run as the leader hook: take the addresses, hold them until the end, and remove them."""
    signals = _signals(signal.SIGCHLD, *(() if service is None else service.keeper_signals))
    holder = Holder(addresses, _say, _warn, expires=True)
    if not holder.await_free(partial(_is_stopped, signals)):
        return 0
    try:
        holder.add()
        if service is None:
            return _hold(holder, signals)
        holder.await_usable()
        return 0 if _is_stopped(signals, 0) else _hold_for(service, holder, signals)
    finally:
        remove(addresses, expires=True)


def _hold(holder: Holder, signals: SignalQueue) -> int:
    """Renew the addresses until a stop signal; raise `ZraftError` if one cannot be held."""
    while not _is_stopped(signals, RENEW_EVERY_S):
        if trouble := holder.renew():
            raise ZraftError(trouble)
    return 0


def _hold_for(service: Service, holder: Holder, signals: SignalQueue) -> int:
    """Run the command, and hold the addresses until none of its processes is left.

    Each turn of the loop handles one signal, renews the addresses if that is due, and looks at the command. The command
    is ended after a stop signal, or when an address cannot be held. Once it has an exit code, its other processes are.
    """
    service.start()
    code = None  # The exit code of the run, once it has one.
    trouble = ""  # The first reason why an address cannot be held.
    renew_at = time.monotonic() + RENEW_EVERY_S
    if _is_stopped(signals, 0):  # The command may have started too late for that signal.
        service.end()
    while code is None or service.has_processes:
        received = signals.take(max(0.0, min(renew_at - time.monotonic(), service.due_in_s, RENEW_EVERY_S)))
        if received is not None and received.number in _STOP:
            is_from_keeper = service.is_from_keeper(received.sender)
            # The terminal and the keeper signal the whole process group. Only the keeper's stop may be a planned one.
            service.end(has_signal=received.is_from_terminal or is_from_keeper, may_finish=is_from_keeper)
        elif received is not None and received.number == signal.SIGURG and service.is_from_keeper(received.sender):
            service.cut_short()
        elif received is not None and received.number == signal.SIGWINCH and service.is_from_keeper(received.sender):
            renew_at = inf
            holder.give_up()
        if time.monotonic() >= renew_at:
            renew_at = time.monotonic() + RENEW_EVERY_S
            new_trouble = holder.renew()
            if new_trouble and not trouble:
                trouble = new_trouble
                service.lose_address()
        ended = service.look()
        code = ended if code is None else code
        # A wrapping shell may have exited from a stop signal that this loop has yet to take.
        is_stop_pending = not _STOP.isdisjoint(signal.sigpending())
        if (trouble or code is not None) and not is_stop_pending:
            service.end()
    if trouble:
        raise ZraftError(trouble)
    return code


def _add_once(addresses: Sequence[FloatingIp]) -> int:
    """Run with ``--oneshot``: add the addresses without a lifetime, and announce them a few times."""
    signals = _signals()
    holder = Holder(addresses, _say, _warn, expires=False)
    holder.add()
    for _ in range(FIRST_ANNOUNCEMENTS - 1):
        if _is_stopped(signals, RENEW_EVERY_S):
            break
        holder.announce()
    return 0


def _signals(*more: signal.Signals) -> SignalQueue:
    """Block the signals that stop the program, and return their queue.

    The ``ip`` processes inherit the mask. They need it, because the guard signals all processes of the hook.
    """
    return SignalQueue({each for each in _STOP if signal.getsignal(each) is not signal.SIG_IGN} | {*more})


def _is_stopped(signals: SignalQueue, within_s: float) -> bool:
    """Wait up to `within_s` for a stop signal; return whether one has come."""
    until = time.monotonic() + within_s
    while (received := signals.take(max(0.0, until - time.monotonic()))) is not None:
        if received.number in _STOP:
            return True
    return False


def _say(line: str) -> None:
    print(f"floating-ip: {line}", flush=True)


def _warn(line: str) -> None:
    print(f"floating-ip: {line}", file=sys.stderr, flush=True)
