"""Follows a page of the manual on hosts of a bridge, and watches what becomes of its addresses."""

import json
import re
import sys
from collections import defaultdict

from tests.promises.promises_bridge import Bridge, Machine
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF

WAIT_S = 60
_LISTENER = """
import ipaddress, socket, sys
SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, RTMGRP_IFADDR_OF_BOTH, RTM_NEWADDR = 270, 8, 0x110, 20
events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
events.setsockopt(SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)
events.bind((0, RTMGRP_IFADDR_OF_BOTH))
with open(sys.argv[1], "w", buffering=1) as file:
    while True:
        data, hosts, *_ = events.recvmsg(4096, 64)
        for address in sys.argv[2:]:
            if ipaddress.ip_address(address).packed in data:
                print(address, hosts[0][2].hex(), int.from_bytes(data[4:6], sys.byteorder) == RTM_NEWADDR, file=file)
"""
"""Records the kernel's address events of all hosts. One socket gets them, so their order is the true one."""


def blocks(page: str, language: str) -> list[str]:
    text = PAGE_OF[page].read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


class Reader:
    """Types the commands of a page, with a ``zraft`` on the PATH."""

    def __init__(self, *hosts: Machine) -> None:
        self._hosts, self._token, place = {each.name: each for each in hosts}, "", hosts[0].place
        (place.path / "bin").mkdir()
        write_script(place.path / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')
        place.environment["PATH"] = f"{place.path / 'bin'}:{place.environment['PATH']}"

    def follow(self, block: str) -> str:
        """Run each line on the hosts that its prompt names; return the output."""
        output = ""
        for line in block.splitlines():
            names, _, command = line.partition("$ ")
            for name in names.split(","):
                output += self._hosts[name].run("sh", "-e", "-c", command.replace("TOKEN", self._token))
            self._token = next(iter(re.findall(r"zraft1\w+", output)), self._token)
        return output


def verdict_at(host: Machine) -> str:
    output = host.zraft("status", "--json", code=None)
    verdict = json.JSONDecoder().raw_decode(output, output.index("{"))[0]["verdict"]
    print(line := "{level} {text} {advice}".format_map(verdict))
    return line


def await_verdict(host: Machine, level: str, pattern: str = "") -> None:
    eventually(f"the verdict is {level} {pattern}", lambda: re.match(f"{level} .*{pattern}", verdict_at(host)), WAIT_S)


class AddressRecord:
    """Which host of a bridge has had each of some addresses. Create it after the hosts."""

    def __init__(self, bridge: Bridge, *addresses: str) -> None:
        self._events = bridge.switch.place.path / "events"
        bridge.switch.run("ip", "link")  # Gives each host's namespace an id in that of the switch.
        bridge.switch.start(sys.executable, "-c", _LISTENER, self._events, *addresses)
        eventually("the listener", self._events.exists, SOON_S)

    def arrivals(self) -> int:
        """Return how often an address has come to a host; fail if two hosts have had one at once."""
        holders, count = defaultdict(set), 0
        for address, host, is_added in re.findall(r"(\S+) (\w+) (True|False)\n", self._events.read_text()):
            count += is_added == "True" and host not in holders[address]
            (holders[address].add if is_added == "True" else holders[address].discard)(host)
            assert len(holders[address]) <= 1, f"two hosts have {address}, at arrival {count}"
        return count
