"""A floating IP on this host: its notation, its interface, and the calls of ``ip`` that add and remove it."""

import json
import os
import shutil
import subprocess
from ipaddress import IPv4Interface, IPv6Interface, ip_interface
from typing import NamedTuple

from zraft.errors import ConfigError, ZraftError

Address = IPv4Interface | IPv6Interface
LIFETIME_S = 1
"""How long the kernel keeps the address without a renewal. This is the shortest lifetime that it accepts."""


class Assigned(NamedTuple):
    """An address that an interface of this host has."""

    address: Address
    is_floating: bool
    """Whether its lifetime is as short as that of a floating IP. Otherwise the address is the host's own."""


class Interface(NamedTuple):
    """A network interface of this host."""

    name: str
    is_up: bool
    """Whether the interface is up, and has a carrier."""
    mac: bytes
    """Its Ethernet address; empty if it has no neighbours to tell, as in a tunnel."""
    assigned: list[Assigned]


class FloatingIp(NamedTuple):
    """An address with its prefix length, and the name of its interface; empty to find that by the subnet."""

    address: Address
    interface: str = ""

    @classmethod
    def parse(cls, text: str) -> "FloatingIp":
        """Read ``ADDRESS/PREFIX`` or ``ADDRESS/PREFIX@INTERFACE``; raise `ConfigError` if that is invalid."""
        written, at, interface = text.strip().partition("@")
        form = f"{text!r} is not ADDRESS/PREFIX or ADDRESS/PREFIX@INTERFACE; write it as 10.0.0.100/24"
        try:
            address = ip_interface(written)
        except ValueError:
            raise ConfigError(form) from None
        if "/" not in written or "%" in written or (at and not interface):
            raise ConfigError(form)
        ip, network = address.ip, address.network
        has_ends = network.prefixlen < network.max_prefixlen - 1  # RFC 3021: a /31 has two usable addresses.
        ends = (network[0], network[-1]) if isinstance(address, IPv4Interface) else (network[0],)
        if ip.is_multicast or ip.is_loopback or ip.is_unspecified or (has_ends and ip in ends):
            raise ConfigError(f"{address} is reserved, and no host can have it; choose a free address of your subnet")
        return cls(address, interface)

    def __str__(self) -> str:
        return f"{self.address}@{self.interface}" if self.interface else str(self.address)

    def copies(self, interface: Interface) -> list[Assigned]:
        """Return this address as an interface has it, with any prefix length."""
        return [each for each in interface.assigned if each.address.ip == self.address.ip]

    def is_in_subnet(self, interface: Interface) -> bool:
        """Return whether an interface has another address, whose subnet contains this one."""
        ip = self.address.ip
        return any(ip in each.address.network and each.address.ip != ip for each in interface.assigned)

    def choose(self, interfaces: list[Interface]) -> Interface:
        """Return the interface for the address; raise `ConfigError` unless exactly one fits."""
        names = ", ".join(each.name for each in interfaces)
        if self.interface:
            found = [each for each in interfaces if each.name == self.interface]
            why = f"this host has no interface {self.interface}; choose one of {names}"
        else:
            found = [each for each in interfaces if self.is_in_subnet(each)]
            which = f"{' and '.join(each.name for each in found)} are" if found else f"none of {names} is"
            why = f"{which} in the subnet of {self.address.ip}; name the interface: {self.address}@INTERFACE"
        if len(found) != 1:
            raise ConfigError(why)
        return found[0]

    def refuse_own(self, interfaces: list[Interface]) -> None:
        """Raise `ConfigError` if the host has the address for itself. A failover would take it away."""
        for interface in interfaces:
            if not all(each.is_floating for each in self.copies(interface)):
                raise ConfigError(
                    f"{self.address.ip} is this host's own address, on {interface.name}; choose an address that no host"
                    " has, or first remove it there"
                )

    def add(self, interface: Interface, *, expires: bool) -> None:
        """Add the address, or renew its lifetime."""
        lifetime = str(LIFETIME_S) if expires else "forever"
        words = ["address", "replace", str(self.address), "dev", interface.name, "valid_lft", lifetime]
        # Connections of the host must not take this address as their source, or a failover would break them. So it gets
        # no route of its own, and in IPv6 it is deprecated. Duplicate address detection would take over a second.
        words += ["preferred_lft", *(["0", "nodad"] if isinstance(self.address, IPv6Interface) else [lifetime])]
        _ip(*words, *(["noprefixroute"] if self.is_in_subnet(interface) else []))

    def remove(self, *, expires: bool) -> None:
        """Remove the address wherever this script may have put it."""
        for interface in read_interfaces():
            for copy in self.copies(interface):
                if copy.is_floating or (not expires and self.interface in ("", interface.name)):
                    _delete(copy.address, interface.name)


def read_interfaces(name: str = "") -> list[Interface]:
    """Return all interfaces of this host, or that of one name."""
    return [
        Interface(
            name=link["ifname"],
            is_up="LOWER_UP" in link["flags"],
            mac=bytes.fromhex(link["address"].replace(":", "")) if link["link_type"] == "ether" else b"",
            assigned=[
                Assigned(ip_interface((each["local"], each["prefixlen"])), each["valid_life_time"] <= LIFETIME_S)
                for each in link["addr_info"]
                if each.get("family") in ("inet", "inet6")
            ],
        )
        for link in json.loads(_ip("-json", "address", "show", *(("dev", name) if name else ())))
        if "ifname" in link
    ]


def _delete(address: Address, interface: str) -> None:
    try:
        _ip("address", "delete", str(address), "dev", interface)
    except ZraftError:
        if any(each.address == address for each in read_interfaces(interface)[0].assigned):  # Else it has just expired.
            raise


def _ip(*words: str) -> str:
    program = shutil.which("ip", path=os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"))
    if program is None:
        raise ConfigError("there is no program ip on PATH; install iproute2, or add its directory to PATH")
    done = subprocess.run([program, *words], capture_output=True, text=True, errors="replace", check=False)  # noqa: S603
    if done.returncode:
        fix = "; install iproute2" if "BusyBox" in done.stderr else ""
        raise ZraftError(f"ip {' '.join(words)}: {''.join(done.stderr.splitlines()[:1])}{fix}")
    return done.stdout
