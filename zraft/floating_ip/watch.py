"""How a node sees its floating IPs: whether it could hold them, whether it has them, and whether another host does."""

import select
import socket
import threading
import time
from contextlib import suppress
from math import inf
from typing import NamedTuple

from zraft.errors import ZraftError
from zraft.floating_ip.address import FloatingIp, Interface, own_macs, parse_all, read_interfaces
from zraft.floating_ip.address_error import AddressError
from zraft.floating_ip.command_line import Call
from zraft.floating_ip.holder import LINK_DOWN_S
from zraft.system.descriptors import Bell
from zraft.system.neighbours import in_use

LOOK_EVERY_S = 1.0
"""The shortest time between two calls of ``ip``. A standby makes none while its interfaces do not change."""
PROBE_EVERY_S = 3.0
"""How often a node that has addresses asks the network whether another host has them too."""
_AF_NETLINK = 16
_CHANGES = 0x1 | 0x10 | 0x100
"""The netlink groups that report changes: RTMGRP_LINK, RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR of rtnetlink(7)."""


class Sight(NamedTuple):
    """The state of the floating IPs on this host, as last seen. The addresses are without prefix lengths."""

    failure: str = ""
    """Why the host cannot hold the addresses; empty if it can."""
    here: tuple[str, ...] = ()
    """The addresses that this host has."""
    contested: tuple[str, ...] = ()
    """The addresses that are here, and for which another host answers too."""


class LinkJudge:
    """Decides from the interfaces of the host which addresses are here, and whether it could hold them all. No I/O.

    A failure at the first look counts at once. A later one counts only after `LINK_DOWN_S`, as in the address holder.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self.failing_since = -inf
        """Since when the host cannot hold the addresses; ``inf`` if it can, and ``-inf`` until it first could."""
        self.held: dict[str, tuple[FloatingIp, Interface]] = {}
        """The addresses that are here, by their text, each with its interface."""
        self._homes: dict[FloatingIp, str] = {}
        """The interface that was last seen in exactly the subnet of each address."""

    def look(self, interfaces: list[Interface], now_s: float) -> str:
        """Record which addresses are here; return why the host cannot hold them, or "" if no failure counts."""
        try:
            addresses = dict(zip(self._call.ips, parse_all(self._call.addresses), strict=True))
            # For each address, find the interface that has it now, if any. Then check that each could be held.
            self.held = {text: (each, at) for text, each in addresses.items() for at in interfaces if each.is_on(at)}
            for each in addresses.values():
                self._check_home(each, each.usable_interface(interfaces, expires=self._call.expires))
        except ZraftError as error:
            return self.failed(error, now_s)
        self.failing_since = inf
        return ""

    def _check_home(self, floating: FloatingIp, chosen: Interface) -> None:
        """Raise `ZraftError` if an address has lost its usual interface, and only a wider subnet on another one fits.

        The clients are not on that other interface.
        """
        found_prefix = floating.prefix_on(chosen)
        wanted_prefix = floating.address.network.prefixlen
        if found_prefix == wanted_prefix:
            self._homes[floating] = chosen.name
        elif found_prefix < wanted_prefix and self._homes.get(floating, chosen.name) != chosen.name:
            raise ZraftError(f"{self._homes[floating]} has lost its own address")

    def failed(self, error: Exception, now_s: float) -> str:
        """Record a look that has failed; return the failure if it counts by now, without an `AddressError`'s advice."""
        self.failing_since = min(self.failing_since, now_s)
        brief = error.problem if isinstance(error, AddressError) else str(error)
        return brief if now_s >= self.failing_since + LINK_DOWN_S else ""


class LinkWatch:
    """Keeps `sight` up to date from `start` until `close`, in a thread, because ``ip`` may block in the kernel."""

    def __init__(self, call: Call) -> None:
        self.addresses = call.ips
        self._judge = LinkJudge(call)
        self._probe_at = 0.0
        self.sight = Sight()
        self._is_closed = threading.Event()
        self._bell = Bell()
        self._look()

    def start(self) -> None:
        """Start the thread."""
        try:
            changes = socket.socket(_AF_NETLINK, socket.SOCK_RAW)
            changes.bind((0, _CHANGES))
        except OSError as error:
            self.sight = Sight(f"cannot watch the interfaces, which needs Linux: {error.strerror}")
            return
        threading.Thread(target=self._run, args=(changes,), name="link watch", daemon=True).start()

    def close(self) -> None:
        """Let the thread end. This does not wait for it, since it may hang."""
        self._is_closed.set()
        self._bell.ring()

    @property
    def state(self) -> tuple[str, bool]:
        """Why the host cannot hold the addresses, and whether one of them is not here."""
        return self.sight.failure, len(self.sight.here) < len(self.addresses)

    def _run(self, changes: socket.socket) -> None:
        with changes:
            while not self._is_closed.wait(LOOK_EVERY_S):
                with suppress(OSError):  # No message is left, or some were lost. Their contents do not matter.
                    while changes.recv(1, socket.MSG_DONTWAIT):
                        pass
                self._look()
                if self._judge.failing_since == inf and not self._judge.held:
                    # A standby without a failure sleeps until the kernel reports a change.
                    select.select([changes.fileno(), self._bell.fileno()], [], [])

    def _look(self) -> None:
        """Read the interfaces and update `sight`; probe for other hosts with the same addresses if that is due."""
        try:
            interfaces = read_interfaces()
        except (ZraftError, OSError) as error:
            self.sight = self.sight._replace(failure=self._judge.failed(error, time.monotonic()))
            return
        failure = self._judge.look(interfaces, time.monotonic())
        held = self._judge.held
        self.sight = Sight(failure, tuple(held), tuple(each for each in self.sight.contested if each in held))
        if held and time.monotonic() >= self._probe_at:
            self._probe_at = time.monotonic() + PROBE_EVERY_S
            with suppress(OSError):  # The link is going down, which the next look reports.
                taken = in_use({each.address.ip: at for each, at in held.values()}, own_macs(interfaces))
                contested = (text for text, (each, _) in held.items() if each.address.ip in taken)
                self.sight = self.sight._replace(contested=tuple(contested))
