"""A floating IP on this host: its notation, its interface, and the calls of ``ip`` that add and remove it.

An address of the host is *floating* if it has the short lifetime that this program gives it. All others are the host's
*own*. An IPv4 floating IP is usually added as /32, and with its prefix only if the interface has no own address in that
subnet.
"""

import json
import os
import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from typing import Any, NamedTuple

from zraft.errors import ConfigError, ZraftError
from zraft.floating_ip.address_error import AddressError

Address = IPv4Interface | IPv6Interface
LIFETIME_S = 1
"""How long the kernel keeps the address without a renewal. This is the shortest lifetime that it accepts."""
ROUTE_METRIC = 65_535
"""The metric of the route that is added if the interface is not in the subnet. The host's own routes take priority."""
_NAME = re.compile(r"[^\s/#\\'\"]{1,15}")
"""The name of an interface. ``ip -batch`` gives the excluded characters a meaning."""


class Assigned(NamedTuple):
    """An address that an interface of this host has."""

    address: Address
    is_floating: bool
    """Whether its lifetime is as short as that of a floating IP. Otherwise the address is the host's own."""
    is_tentative: bool = False
    """Whether no program can bind to this IPv6 address yet."""


class Interface(NamedTuple):
    """A network interface of this host."""

    name: str
    is_up: bool
    """Whether the interface is up, and has a carrier."""
    mac: bytes
    """Its Ethernet address; empty if it has none, as a tunnel, which then needs no announcements."""
    assigned: list[Assigned]
    is_loopback: bool = False


class FloatingIp(NamedTuple):
    """An address with its prefix length, and the name of its interface. Without a name, the subnet chooses that."""

    address: Address
    interface: str = ""

    @classmethod
    def parse(cls, text: str) -> FloatingIp:
        """Read ``ADDRESS/PREFIX`` or ``ADDRESS/PREFIX@INTERFACE``; raise `ConfigError` if that is invalid."""
        written, at_sign, interface = text.strip().partition("@")
        problem = f"{text!r} is not ADDRESS/PREFIX or ADDRESS/PREFIX@INTERFACE"
        advice = "write it as 10.0.0.100/24"
        if "," in text:
            advice += ", and give each address separately"
        try:
            address = ip_interface(written)
        except ValueError:
            raise AddressError(problem, advice) from None
        if "/" not in written or "%" in written or (at_sign and not _NAME.fullmatch(interface)):
            raise AddressError(problem, advice)
        ip = address.ip
        network = address.network
        has_reserved_ends = network.prefixlen < network.max_prefixlen - 1  # RFC 3021: a /31 has two usable addresses.
        # The first address names the subnet. In IPv4, the last one is for broadcasts.
        ends = (network[0], network[-1]) if isinstance(address, IPv4Interface) else (network[0],)
        if ip.is_multicast or ip.is_loopback or ip.is_unspecified or (has_reserved_ends and ip in ends):
            raise AddressError(
                f"{address} is reserved, and no host can have it", "choose a free address of your subnet"
            )
        return cls(address, interface)

    def __str__(self) -> str:
        return f"{self.address}@{self.interface}" if self.interface else str(self.address)

    @property
    def assigned(self) -> Address:
        """The address in the form in which it is added to the interface: an IPv4 address as /32.

        Of the IPv4 addresses with one prefix, the first is *primary*: it owns the route to the subnet, and the others
        may be deleted with it. A floating IP must not take that role from the host's own address. See `needs_prefix`
        for an interface that has no address of its own in the subnet.
        """
        return IPv4Interface(self.address.ip) if isinstance(self.address, IPv4Interface) else self.address

    def fitted_to(self, interface: Interface) -> FloatingIp:
        """Return the address as an interface may have it: on a loopback device, without a prefix or a route.

        The kernel takes a whole subnet on such a device for its own (``fib_add_ifaddr`` in net/ipv4/fib_frontend.c).
        """
        return self._replace(address=ip_interface(self.address.ip)) if interface.is_loopback else self

    def needs_prefix(self, interface: Interface) -> bool:
        """Return whether only this IPv4 address can tell programs the netmask, as a DHCP server needs it."""
        return self.address != self.assigned and not self.is_in_subnet(interface)

    def copies(self, interface: Interface) -> list[Assigned]:
        """Return the addresses of an interface that have this IP, with any prefix length."""
        return [each for each in interface.assigned if each.address.ip == self.address.ip]

    def is_on(self, interface: Interface | None) -> bool:
        """Return whether an interface has this address with a lifetime, ready for programs."""
        return interface is not None and any(x.is_floating and not x.is_tentative for x in self.copies(interface))

    def is_in_subnet(self, interface: Interface) -> bool:
        """Return whether an interface has an address of its own, whose subnet contains this one."""
        return any(map(self._is_neighbour, interface.assigned))

    def precedes_own(self, interface: Interface) -> bool:
        """Return whether this IPv4 address is listed before the host's own, because that one was added again."""
        # Of this address and the host's own ones in its subnet, find the one that is listed first.
        first = next((x for x in interface.assigned if x.address == self.assigned or self._is_neighbour(x)), None)
        is_first = first is not None and first.is_floating
        return is_first and isinstance(self.address, IPv4Interface) and self.is_in_subnet(interface)

    def prefix_on(self, interface: Interface) -> int:
        """Return the longest prefix of the interface's own subnets that contain this address; -1 if none does."""
        return max((x.address.network.prefixlen for x in interface.assigned if self._is_neighbour(x)), default=-1)

    def _is_neighbour(self, other: Assigned) -> bool:
        """Return whether `other` is one of the host's own addresses, and its subnet contains this one."""
        ip = self.address.ip
        return ip in other.address.network and other.address.ip != ip and not other.is_floating

    def choose(self, interfaces: list[Interface]) -> Interface:
        """Return the interface for the address; raise `ConfigError` unless exactly one fits."""
        names = ", ".join(each.name for each in interfaces)
        if self.interface:
            found = [each for each in interfaces if each.name == self.interface]
            error: ConfigError = AddressError(f"this host has no interface {self.interface}", f"choose one of {names}")
        else:
            # The longest prefix wins, as for a route. The 0 excludes the -1 of the interfaces that do not fit.
            longest = max([0, *map(self.prefix_on, interfaces)])
            found = [each for each in interfaces if self.prefix_on(each) == longest]
            which = f"{' and '.join(each.name for each in found)} are" if found else f"none of {names} is"
            # This is no AddressError, because the status of a node must show the advice too.
            error = ConfigError(
                f"{which} in the subnet of {self.address.ip}; name the interface: {self.address}@INTERFACE"
            )
        if len(found) == 1:
            return found[0]
        if why := self.why_own(interfaces):
            raise ConfigError(why)
        raise error

    def why_own(self, interfaces: list[Interface]) -> str:
        """Return a message if this is a permanent address of the host, which no failover would move; else empty."""
        # The names of the interfaces that have this IP without the short lifetime.
        own = [place.name for place in interfaces if not all(each.is_floating for each in self.copies(place))]
        return f"{self.address.ip} is this host's own address, on {own[0]}" if own else ""

    def usable_interface(self, interfaces: list[Interface], *, expires: bool) -> Interface:
        """Return the interface for the address; raise `ZraftError` if the host cannot hold the address now."""
        if expires and (why := self.why_own(interfaces)):
            raise AddressError(why, "choose an address that no host has, or first remove it there")
        interface = self.choose(interfaces)
        if not interface.is_up:
            raise ZraftError(f"{interface.name} is down")
        return interface

    def additions(self, interface: Interface, *, expires: bool, has_prefix: bool = False) -> list[str]:
        """Return the commands of ``ip`` that add the address, or renew its lifetime."""
        lifetime = LIFETIME_S if expires else "forever"
        device = interface.name
        has_subnet = self.is_in_subnet(interface)
        form = self.address if has_prefix else self.assigned
        # Each branch below continues this command with the value of preferred_lft.
        add = f"address replace {form} dev {device} valid_lft {lifetime} preferred_lft"
        # Connections of the host must not take this address as their source, or a failover would break them. So it gets
        # no route of its own, and in IPv6 it is deprecated. Duplicate address detection would take over a second.
        if isinstance(self.address, IPv6Interface):
            return [f"{add} 0 nodad {'noprefixroute' if has_subnet else f'metric {ROUTE_METRIC}'}"]
        if has_prefix:
            return [f"{add} {lifetime} metric {ROUTE_METRIC}"]
        route = f"route replace {self.address.network} dev {device} src {self.address.ip} metric {ROUTE_METRIC}"
        # A /32 brings no route to its subnet. So add one, unless the host has it, or the subnet is just this address.
        return [f"{add} {lifetime}", *([] if has_subnet or self.address == self.assigned else [route])]


def parse_all(texts: Sequence[str]) -> tuple[FloatingIp, ...]:
    """Return the addresses; raise `ConfigError` if there is none, or one is invalid or repeated."""
    addresses = tuple(map(FloatingIp.parse, texts))
    if not addresses:
        raise ConfigError("no address is given")
    if repeated := [ip for ip, count in Counter(each.address.ip for each in addresses).items() if count > 1]:
        raise AddressError(f"{repeated[0]} is given twice", "give each address once")
    return addresses


def own_macs(interfaces: Iterable[Interface]) -> set[bytes]:
    """Return the Ethernet addresses of this host. Any of its interfaces may answer for a floating IP."""
    return {each.mac for each in interfaces}


def remove(addresses: Sequence[FloatingIp], *, expires: bool) -> dict[FloatingIp, str]:
    """Remove the addresses wherever this program may have put them; return those that stay, each with the reason."""
    kept = {}
    for interface in read_interfaces():
        for floating in addresses:
            for copy in floating.copies(interface):
                if copy.is_floating or (not expires and floating.interface in ("", interface.name)):
                    delete(copy.address, interface.name)
                else:
                    kept[floating] = floating.why_own([interface])
    return kept


def read_interfaces() -> list[Interface]:
    """Return all interfaces of this host."""
    output, error = _ip("address show")
    if error:
        raise ZraftError(error)
    return _interfaces(output)


def read_and_run(names: Iterable[str], commands: Sequence[str]) -> tuple[dict[str, Interface], str]:
    """Read these interfaces, then run commands of ``ip``, all in one process; return the first error too, if any."""
    output, error = _ip(*(f"address show dev {name}" for name in names), *commands)
    return {each.name: each for each in _interfaces(output)}, error


def delete(address: Address, interface: str) -> None:
    """Delete an address from an interface; raise `ZraftError` if it stays."""
    if error := _ip(f"address delete {address} dev {interface}")[1]:
        # Read the interface again, to see whether the address is still there.
        left = read_and_run([interface], [])[0].get(interface)
        if left is not None and any(each.address == address for each in left.assigned):  # Else it has just expired.
            raise ZraftError(error)


def _interfaces(output: str) -> list[Interface]:
    """Parse the JSON output of ``ip address show``."""
    return [
        Interface(
            name=link["ifname"],
            is_up="LOWER_UP" in link["flags"],
            mac=bytes.fromhex(link["address"].replace(":", "")) if link.get("link_type") == "ether" else b"",
            assigned=[_assigned(each) for each in link["addr_info"] if each.get("family") in ("inet", "inet6")],
            is_loopback="LOOPBACK" in link["flags"],
        )
        for line in output.splitlines()
        for link in json.loads(line)
        if "ifname" in link
    ]


def _assigned(info: dict[str, Any]) -> Assigned:
    address = ip_interface((info["local"], info["prefixlen"]))
    return Assigned(address, info["valid_life_time"] <= LIFETIME_S, info.get("tentative", False))


def _ip(*commands: str) -> tuple[str, str]:
    """Run all commands of ``ip``; return a line of JSON for each that shows something, and the first error."""
    program = shutil.which("ip", path=os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"))
    if program is None:
        raise AddressError("there is no program ip on PATH", "install iproute2, or add its directory to PATH")
    words = [program, "-json", "-force", "-batch", "-"]
    lines = "".join(f"{each}\n" for each in commands)
    done = subprocess.run(words, input=lines, capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if "BusyBox" in done.stderr:
        raise AddressError("the ip of BusyBox lacks options", "install iproute2")
    # `ip` names the failed command by its line number. The error is that command, and the first line of stderr.
    failed = re.search(r"^Command failed -:(\d+)", done.stderr, re.MULTILINE)
    what = f"ip {commands[int(failed[1]) - 1 if failed else 0]}"
    return done.stdout, f"{what}: {''.join(done.stderr.splitlines()[:1])}" if done.returncode else ""
