"""The program ``zraft-floating-ip [--oneshot] ADDRESS/PREFIX[@INTERFACE] EVENT ...``.

As the `leader` script in ``mode: service``, the program holds the address until SIGTERM. As the script of any other
event, it removes the address. With the word ``check`` as the event, it only fails if the interface is down.

Two hosts do not have the address at once:

* The program removes the address before it exits, and the next leader script starts after that exit.
* If the program alone is killed, the next leader starts at once. So the program first waits until no neighbour answers
  for the address. The follower script of the old leader removes the address meanwhile.
* If all of zraft is killed, the lifetime of the address ends before the script lease expires. The kernel checks
  lifetimes at most once a second (``check_lifetime`` in net/ipv4/devinet.c), so that takes up to 2 s.

With ``--oneshot``, for ``mode: oneshot``, the program exits, and the address stays until the follower script runs.
"""

import signal
import sys
import time

from zraft.errors import ConfigError, ZraftError
from zraft.floatingip.address import FloatingIp, Interface, read_interfaces
from zraft.system.neighbours import PROBE_WAIT_S, announce, is_in_use
from zraft.system.signalqueue import SignalQueue

RENEW_EVERY_S = 0.25
FREE_WITHIN_S = 2.5
"""How long to wait for another host to lose the address: longer than its lifetime can last."""
LINK_DOWN_S = 2.0
"""How long the interface may be down, as in a restart of the network service, before another node should take over."""
FIRST_ANNOUNCEMENTS, ANNOUNCE_EVERY = 6, 20
"""The first renewals announce the address, and later every twentieth does: neighbours may have been cut off."""
_STOP = {signal.SIGTERM, signal.SIGINT}
_CANNOT_RUN = 126


def main(arguments: list[str]) -> int:
    """Run the program, and return its exit code."""
    expires = arguments[:1] != ["--oneshot"]
    text, event, *_ = *arguments[0 if expires else 1 :], "", ""
    try:
        floating = FloatingIp.parse(text)
    except ConfigError as error:
        _warn(str(error))
        return _CANNOT_RUN
    signals = SignalQueue(_STOP)  # Blocks them also for ip: the guard signals all processes of the script.
    try:
        if event == "check":
            _usable_interface(floating)
        elif event != "leader":
            floating.remove(expires=expires)
            _say(f"{floating.address} is not here")
        elif expires:
            _lead(floating, signals)
        else:
            _add_once(floating, signals)
    except (ZraftError, OSError) as error:
        _warn(str(error))
        return 1
    return 0


def _usable_interface(floating: FloatingIp) -> Interface:
    interfaces = read_interfaces()
    floating.refuse_own(interfaces)
    interface = floating.choose(interfaces)
    if not interface.is_up:
        raise ZraftError(f"{interface.name} is down")
    return interface


def _lead(floating: FloatingIp, signals: SignalQueue) -> None:
    interface = _usable_interface(floating)
    until = time.monotonic() + FREE_WITHIN_S
    while is_in_use(floating.address.ip, interface):
        if _is_stopped(signals, PROBE_WAIT_S):
            return
        if time.monotonic() >= until:  # Some switches answer in place of a host, also after that host has gone.
            _warn(f"another device still answers for {floating.address.ip}; check that no other host has this address")
            break
    try:
        _hold(floating, interface, signals)
    finally:
        floating.remove(expires=True)


def _hold(floating: FloatingIp, interface: Interface, signals: SignalQueue) -> None:
    """Add the address, renew it, and restore it if it was removed, until SIGTERM."""
    needs_subnet = floating.is_in_subnet(interface)
    renewals, usable_at, pause_s = 0, time.monotonic(), 0.0
    while not _is_stopped(signals, pause_s):
        (interface,), pause_s = read_interfaces(interface.name), RENEW_EVERY_S
        # The first IPv4 address of a subnet is the primary one, and the others are deleted with it. So this address
        # must not return before the host's own.
        if not interface.is_up or (needs_subnet and not floating.is_in_subnet(interface)):
            if time.monotonic() > usable_at + LINK_DOWN_S:
                raise ZraftError(f"{interface.name} is down, or has lost its own address")
            renewals = 0
            continue
        floating.add(interface, expires=True)
        if not floating.copies(interface):
            _say(f"{floating.address} is here{' again' if renewals else ''}, on {interface.name}")
            renewals = 0
        if renewals < FIRST_ANNOUNCEMENTS or renewals % ANNOUNCE_EVERY == 0:
            try:
                announce(floating.address.ip, interface)
            except OSError as error:  # The link may have gone just now. The next announcement follows.
                _warn(f"cannot announce {floating.address.ip} on {interface.name}: {error.strerror}")
        renewals, usable_at = renewals + 1, time.monotonic()


def _add_once(floating: FloatingIp, signals: SignalQueue) -> None:
    interface = floating.choose(read_interfaces())
    floating.add(interface, expires=False)
    _say(f"{floating.address} is here, on {interface.name}")
    for _ in range(FIRST_ANNOUNCEMENTS):
        announce(floating.address.ip, interface)
        if _is_stopped(signals, RENEW_EVERY_S):
            return


def _is_stopped(signals: SignalQueue, within_s: float) -> bool:
    received = signals.take(within_s)
    return received is not None and received.number in _STOP


def _say(line: str) -> None:
    print(f"floating-ip: {line}", flush=True)


def _warn(line: str) -> None:
    print(f"floating-ip: {line}", file=sys.stderr)
