"""Talks to the hosts of a subnet about an address: by ARP (RFC 5227), or by IPv6 neighbour discovery (RFC 4861)."""

import select
import socket
import struct
import time
from ipaddress import IPv4Address, IPv6Address
from typing import Protocol

PROBES, PROBE_WAIT_S = 3, 0.03
"""How often to ask for an address, and how long to wait each time. The kernel of its host answers at once."""
_AF_PACKET = 17
"""The address family of packet(7), which only Linux has."""
_ARP, _ETHERNET, _IPV4, _REQUEST = 0x0806, 1, 0x0800, 1
_SOLICITATION, _ADVERTISEMENT = 135, 136
_ROUTER, _OVERRIDE = 0x80, 0x20
_SOURCE_MAC, _TARGET_MAC = 1, 2


class Interface(Protocol):
    """A network interface of this host."""

    @property
    def name(self) -> str:
        """Its name, such as ``eth0``."""

    @property
    def mac(self) -> bytes:
        """Its Ethernet address; empty if it has none."""


class _Discovery(Protocol):
    """A raw socket, and the packets about one address."""

    link: socket.socket

    def ask(self) -> None:
        """Ask which host has the address."""

    def announce(self) -> None:
        """Tell all neighbours that this host has the address."""

    def is_claim(self, packet: bytes) -> bool:
        """Return whether the sender of a packet has the address."""


def announce(address: IPv4Address | IPv6Address, interface: Interface) -> None:
    """Tell the neighbours that the address is at this interface, so that they update their caches."""
    if interface.mac:
        discovery = _open(address, interface)
        with discovery.link:
            discovery.announce()


def is_in_use(address: IPv4Address | IPv6Address, interface: Interface) -> bool:
    """Return whether another host answers for the address."""
    if not interface.mac:
        return False
    discovery = _open(address, interface)
    with discovery.link as link:
        for _ in range(PROBES):
            discovery.ask()
            until = time.monotonic() + PROBE_WAIT_S
            while select.select([link], [], [], max(0.0, until - time.monotonic()))[0]:
                if discovery.is_claim(link.recv(256)):
                    return True
    return False


def _open(address: IPv4Address | IPv6Address, interface: Interface) -> _Discovery:
    kind = _Arp if isinstance(address, IPv4Address) else _NeighbourDiscovery
    return kind(address.packed, interface)


class _Arp:
    def __init__(self, ip: bytes, interface: Interface) -> None:
        self._ip, self._interface = ip, interface
        self.link = socket.socket(_AF_PACKET, socket.SOCK_DGRAM)
        self.link.bind((interface.name, _ARP))

    def ask(self) -> None:
        self._request(bytes(4))  # A probe names no sender, so it changes no cache.

    def announce(self) -> None:
        self._request(self._ip)

    def is_claim(self, packet: bytes) -> bool:
        return packet[14:18] == self._ip and packet[8:14] != self._interface.mac

    def _request(self, sender: bytes) -> None:
        packet = struct.pack("!HHBBH6s4s6x4s", _ETHERNET, _IPV4, 6, 4, _REQUEST, self._interface.mac, sender, self._ip)
        self.link.sendto(packet, (self._interface.name, _ARP, 0, 0, b"\xff" * 6))


class _NeighbourDiscovery:
    def __init__(self, ip: bytes, interface: Interface) -> None:
        self._ip, self._interface = ip, interface
        self.link = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        self.link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)  # Receivers drop any other value.
        self.link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)

    def ask(self) -> None:
        solicited_node = IPv6Address("ff02::1:ff00:0") + int.from_bytes(self._ip[-3:])
        self._send(_SOLICITATION, 0, _SOURCE_MAC, str(solicited_node))

    def announce(self) -> None:
        # Without the router flag, the neighbours of a router would drop their default route through this address.
        with open(f"/proc/sys/net/ipv6/conf/{self._interface.name}/forwarding", encoding="ascii") as file:
            flags = _OVERRIDE | _ROUTER if int(file.read()) else _OVERRIDE
        self._send(_ADVERTISEMENT, flags, _TARGET_MAC, "ff02::1")

    def is_claim(self, packet: bytes) -> bool:
        return packet[8:24] == self._ip and packet[0] == _ADVERTISEMENT

    def _send(self, kind: int, flags: int, option: int, group: str) -> None:
        # The kernel fills in the checksum.
        packet = struct.pack("!B3xB3x16sBB6s", kind, flags, self._ip, option, 1, self._interface.mac)
        self.link.sendto(packet, (group, 0, 0, socket.if_nametoindex(self._interface.name)))
