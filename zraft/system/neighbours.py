"""Talks to the hosts of a subnet about addresses: by ARP (RFC 5227), or by IPv6 neighbour discovery (RFC 4861)."""

import select
import socket
import struct
import time
from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import ExitStack
from ipaddress import IPv4Address, IPv6Address
from typing import Protocol

Ip = IPv4Address | IPv6Address
PROBES = 3
"""How often to ask for an address."""
PROBE_WAIT_S = 0.03
"""How long to wait for an answer each time. The kernel of the address holder answers at once."""
_AF_PACKET = 17
"""The address family of packet(7), which only Linux has."""

# The numbers of ARP: its EtherType, the types of hardware and protocol, and the operation.
_ARP = 0x0806
_ETHERNET = 1
_IPV4 = 0x0800
_REQUEST = 1

# The numbers of neighbour discovery: two types of ICMPv6, two flags of an advertisement, and two types of options.
_SOLICITATION = 135
_ADVERTISEMENT = 136
_ROUTER = 0x80
_OVERRIDE = 0x20
_SOURCE_MAC = 1
_TARGET_MAC = 2


class Interface(Protocol):
    """A network interface of this host."""

    @property
    def name(self) -> str:
        """Its name, such as ``eth0``."""

    @property
    def mac(self) -> bytes:
        """Its Ethernet address; empty if it has none."""


class _Discovery(Protocol):
    """A raw socket on one interface, and the packets of one version of IP."""

    link: socket.socket

    def ask(self, ip: bytes) -> None:
        """Ask which host has an address."""

    def announce(self, ip: bytes) -> None:
        """Tell all neighbours that this host has an address."""

    def claim_in(self, packet: bytes) -> tuple[bytes, bytes]:
        """Return the address that the sender of a packet has, and its Ethernet address; empty where unknown."""


def announce(places: Mapping[Ip, Interface]) -> list[tuple[str, OSError]]:
    """Tell the neighbours at which interface each address is; return the interfaces on which that has failed."""
    errors = []
    for kind, interface, addresses in _groups(places):
        try:
            discovery = kind(interface)
            with discovery.link:
                for address in addresses:
                    discovery.announce(address.packed)
        except OSError as error:
            errors.append((interface.name, error))
    return errors


def in_use(places: Mapping[Ip, Interface], own_macs: Container[bytes]) -> list[Ip]:
    """Return the addresses for which a device answers whose Ethernet address is not in `own_macs`.

    It asks for all addresses up to `PROBES` times, and listens for `PROBE_WAIT_S` after each round.
    """
    claimed: set[bytes] = set()
    with ExitStack() as stack:
        asked: dict[socket.socket, tuple[_Discovery, list[Ip]]] = {}
        for kind, interface, addresses in _groups(places):
            discovery = kind(interface)
            asked[stack.enter_context(discovery.link)] = discovery, addresses
        for _ in range(PROBES if asked else 0):
            for discovery, addresses in asked.values():
                for address in addresses:
                    discovery.ask(address.packed)
            until = time.monotonic() + PROBE_WAIT_S
            while (left_s := until - time.monotonic()) > 0:
                for link in select.select(asked, [], [], left_s)[0]:
                    ip, mac = asked[link][0].claim_in(link.recv(256))
                    # An answer from one of this host's own interfaces does not count.
                    claimed.update(() if mac and mac in own_macs else (ip,))
            if any(each.packed in claimed for each in places):
                break
    return [each for each in places if each.packed in claimed]


def _groups(places: Mapping[Ip, Interface]) -> Iterable[tuple[Callable[[Interface], _Discovery], Interface, list[Ip]]]:
    """Group the addresses by IP version and interface, as the class of their socket, interface and addresses.

    Each group shares one socket, since closing one takes milliseconds.
    """
    groups: dict[tuple[int, str], tuple[Callable[[Interface], _Discovery], Interface, list[Ip]]] = {}
    for address, interface in places.items():
        if interface.mac:
            kind = _Arp if isinstance(address, IPv4Address) else _NeighbourDiscovery
            # Add the address to the list of its group, which is the group's third item.
            groups.setdefault((address.version, interface.name), (kind, interface, []))[2].append(address)
    return groups.values()


class _Arp:
    """The `_Discovery` for IPv4."""

    def __init__(self, interface: Interface) -> None:
        self._interface = interface
        self.link = socket.socket(_AF_PACKET, socket.SOCK_DGRAM)
        self.link.bind((interface.name, _ARP))

    def ask(self, ip: bytes) -> None:
        self._request(bytes(4), ip)  # A probe names no sender, so it changes no cache.

    def announce(self, ip: bytes) -> None:
        self._request(ip, ip)

    def claim_in(self, packet: bytes) -> tuple[bytes, bytes]:
        return packet[14:18], packet[8:14]  # The sender's IP address, and its Ethernet address.

    def _request(self, sender: bytes, target: bytes) -> None:
        # 6 and 4 are the lengths of the two kinds of addresses. The target's Ethernet address stays zero.
        packet = struct.pack("!HHBBH6s4s6x4s", _ETHERNET, _IPV4, 6, 4, _REQUEST, self._interface.mac, sender, target)
        self.link.sendto(packet, (self._interface.name, _ARP, 0, 0, b"\xff" * 6))  # To the broadcast address.


class _NeighbourDiscovery:
    """The `_Discovery` for IPv6."""

    def __init__(self, interface: Interface) -> None:
        self._interface = interface
        self.link = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
        self.link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)  # Receivers drop any other value.
        self.link.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)

    def ask(self, ip: bytes) -> None:
        # The multicast group of the hosts whose addresses end with the same three bytes.
        solicited_node = IPv6Address("ff02::1:ff00:0") + int.from_bytes(ip[-3:])
        self._send(_SOLICITATION, 0, ip, _SOURCE_MAC, str(solicited_node))

    def announce(self, ip: bytes) -> None:
        # Without the router flag, the neighbours of a router would drop their default route through this address.
        with open(f"/proc/sys/net/ipv6/conf/{self._interface.name}/forwarding", encoding="ascii") as file:
            flags = _OVERRIDE | _ROUTER if int(file.read()) else _OVERRIDE
        self._send(_ADVERTISEMENT, flags, ip, _TARGET_MAC, "ff02::1")  # To all hosts on the link.

    def claim_in(self, packet: bytes) -> tuple[bytes, bytes]:
        if packet[0] == _ADVERTISEMENT:
            return packet[8:24], packet[26:32]  # The target address, and the Ethernet address in the first option.
        return b"", b""

    def _send(self, kind: int, flags: int, ip: bytes, option: int, group: str) -> None:
        # The kernel fills in the checksum. The 1 is the length of the option, in units of 8 bytes.
        packet = struct.pack("!B3xB3x16sBB6s", kind, flags, ip, option, 1, self._interface.mac)
        self.link.sendto(packet, (group, 0, 0, socket.if_nametoindex(self._interface.name)))
