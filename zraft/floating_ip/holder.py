"""Holds floating IPs on this host: waits until they are free, then adds, renews and announces them."""

import time
from collections.abc import Callable, Sequence

from zraft.errors import ZraftError
from zraft.floating_ip.address import FloatingIp, Interface, delete, own_macs, read_and_run, read_interfaces, remove
from zraft.system.neighbours import PROBE_WAIT_S, announce, in_use
from zraft.system.procfs import promote_secondaries

RENEW_EVERY_S = 0.25
FREE_WITHIN_S = 2.5
"""How long to wait for another host to lose an address: longer than its lifetime can last."""
LINK_DOWN_S = 2.0
"""How long an interface may be down, as in a restart of the network service, before another node should take over."""
FIRST_ANNOUNCEMENTS = 6
"""How many renewals in a row announce the addresses to the neighbours at first."""
ANNOUNCE_EVERY = 20
"""Later, one in so many renewals announces them, because a neighbour may have been unreachable."""


class Holder:
    """Holds the addresses during one run of the job. Raises `ZraftError` if this host cannot hold them now.

    `say` and `warn` get lines for the log. With `expires`, the addresses get a short lifetime, and must be renewed.

    Call `await_free`, then `add`, and then `renew` every `RENEW_EVERY_S`. To *announce* an address is to tell the
    neighbours in the subnet that it is at this host now.
    """

    def __init__(
        self, addresses: Sequence[FloatingIp], say: Callable[[str], None], warn: Callable[[str], None], *, expires: bool
    ) -> None:
        self._say = say
        self._warn = warn
        self._expires = expires
        interfaces = read_interfaces()
        self._own_macs = own_macs(interfaces)
        chosen = {each: each.usable_interface(interfaces, expires=expires) for each in addresses}
        self._places = {each.fitted_to(interface): interface for each, interface in chosen.items()}
        """The interface of each address, as it was at the start or at its last change that matters."""
        self._prefixed = {each for each, at in self._places.items() if expires and self._takes_prefix(each, at)}
        """The IPv4 addresses that are added with their prefix, not as /32, since the host has none in their subnet."""
        self._renewals = 0
        """The number of renewals since the last change. Setting it to 0 starts the first announcements again."""
        self._usable_at = time.monotonic()
        """When all addresses were last usable."""

    def _takes_prefix(self, floating: FloatingIp, interface: Interface) -> bool:
        """Return whether an address is added with its prefix, and prepare the interface for that.

        It then becomes the primary address of its subnet. Its removal must not also delete an address that DHCP has
        added since, so the kernel is told to promote secondary addresses.
        """
        if not floating.needs_prefix(interface):
            return False
        try:
            promote_secondaries(interface.name)
        except OSError as error:
            self._warn(f"{floating.address} is added as /32; for its prefix, set {error.filename} to 1")
            return False
        return True

    def await_free(self, is_stopped: Callable[[float], bool]) -> bool:
        """Wait until no other host answers for an address; return False if the program is stopped first.

        `is_stopped` waits for a stop signal for the given seconds. After `FREE_WITHIN_S`, the wait ends with a warning.
        """
        until = time.monotonic() + FREE_WITHIN_S
        while doubt := self._doubt():
            if is_stopped(PROBE_WAIT_S):
                return False
            if time.monotonic() >= until:  # Some switches answer in place of a host, also after that host has gone.
                self._warn(doubt)
                break
        return not is_stopped(0)

    def _doubt(self) -> str:
        """Probe the network; return why an address may not be free, or an empty text if all are."""
        try:
            taken = in_use({each.address.ip: at for each, at in self._places.items()}, self._own_macs)
        except OSError as error:  # IPv6 cannot send for a second after the link has come up.
            return f"cannot ask whether another host has an address: {error.strerror}"
        listed = " and ".join(map(str, taken))
        # If no address is taken, `listed` is empty, and so is the result.
        return listed and f"another device still answers for {listed}; check that no other host has this address"

    def add(self) -> None:
        """Add and announce the addresses; raise `ZraftError` if the kernel refuses one."""
        if error := self._read_and_renew()[1]:
            raise ZraftError(error)
        for each, interface in self._places.items():
            self._say(f"{each.address} is here, on {interface.name}")
        self._usable_at = time.monotonic()
        self._announce_if_due()

    def await_usable(self) -> None:
        """Wait until a program can bind to each address. The kernel completes an IPv6 address a moment later."""
        until = time.monotonic() + LINK_DOWN_S
        while True:
            seen = self._read_and_renew()[0]
            missing = [each for each, at in self._places.items() if not each.is_on(seen.get(at.name))]
            if not missing:
                return
            if time.monotonic() >= until:
                raise ZraftError(f"{missing[0].address} has not become usable on {self._places[missing[0]].name}")
            time.sleep(PROBE_WAIT_S)

    def give_up(self) -> None:
        """Remove the addresses. The caller renews them no more, so they expire if this fails."""
        try:
            remove([*self._places], expires=self._expires)
        except ZraftError as error:
            self._warn(str(error))

    def renew(self) -> str:
        """Renew the addresses, and restore removed ones; return why that has failed for `LINK_DOWN_S`, if it has.

        `before` is an interface as it is stored in `_places`, and `now` as it was just before this renewal.
        """
        seen, error = self._read_and_renew()
        troubles = (_trouble(each, before, seen.get(before.name)) for each, before in self._places.items())
        # Take the first trouble with an interface, and else the error of `ip`.
        if trouble := next(filter(None, troubles), error):
            self._renewals = 0
            return trouble if time.monotonic() > self._usable_at + LINK_DOWN_S else ""
        self._usable_at = time.monotonic()
        for each, before in self._places.items():
            if (now := seen[before.name]).mac != before.mac:  # The neighbours must learn the new Ethernet address.
                self._places[each] = before._replace(mac=now.mac)
                self._renewals = 0
            if each in self._prefixed and not each.needs_prefix(now):
                # The host has got an address of its own in the subnet, which must become the primary one. So add the
                # floating IP as /32, and delete its form with the prefix.
                self._prefixed.remove(each)
                self._places[each] = now
                self._read_and_renew()
                delete(each.address, now.name)
            elif not each.copies(now):  # It had been removed, and this renewal has added it again.
                self._say(f"{each.address} is here again, on {now.name}")
                self._renewals = 0
            elif each.precedes_own(now):
                # Programs take the first address of an interface for that of the host. Added again, this one is last.
                delete(each.assigned, now.name)
                self._read_and_renew()
        self._announce_if_due()
        return ""

    def _read_and_renew(self) -> tuple[dict[str, Interface], str]:
        """Add or renew all addresses; return the interfaces as they were just before, and the first error."""
        commands = [
            line
            for each, at in self._places.items()
            for line in each.additions(at, expires=self._expires, has_prefix=each in self._prefixed)
        ]
        return read_and_run({each.name for each in self._places.values()}, commands)

    def _announce_if_due(self) -> None:
        if self._renewals < FIRST_ANNOUNCEMENTS or self._renewals % ANNOUNCE_EVERY == 0:
            self.announce()
        self._renewals += 1

    def announce(self) -> None:
        """Tell the neighbours where the addresses are."""
        for interface, error in announce({each.address.ip: at for each, at in self._places.items()}):
            self._warn(f"cannot announce the addresses on {interface}: {error.strerror}")  # The next time may work.


def _trouble(floating: FloatingIp, before: Interface, now: Interface | None) -> str:
    """Return why clients cannot use an address any longer; empty if they can."""
    if now is None or not now.is_up:
        return f"{before.name} is {'missing' if now is None else 'down'}"
    has_lost = floating.is_in_subnet(before) and not floating.is_in_subnet(now)
    return f"{now.name} has lost its own address" if has_lost else ""
