"""A daemon behind a floating IP is stopped by the follower hook, on hosts of a bridge."""

import os
import re
import signal

import pytest

from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_pages import AddressRecord
from tests.support.awaiting import alive, eventually
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S
from zraft.system.procfs import status_fields

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]
IP = "10.0.0.100"
DAEMON = """
trap 'echo "$(hostname) signalled" >> ../notes; exit' TERM
echo $$ > pid
echo "$(hostname) up" >> ../notes
until [ -e quit ]; do sleep 0.05; done
echo "$(hostname) saved" >> ../notes
rm quit pid
"""
FOLLOWER = f"""
[ -e pid ] || exit 0
sleep 1
echo "$(hostname) has $(ip -o address show to {IP} | wc -l) addresses" >> ../notes
touch quit
while [ -e pid ]; do sleep 0.05; done
"""
"""It waits for several of the holder's renewals before it looks for the address."""


def test_follower_hook_finds_the_daemon_alive_and_the_address_gone(bridge):
    hosts = {name: bridge.machine(name) for name in "abc"}
    record = AddressRecord(bridge, IP)
    place = hosts["a"].directory.parent
    daemon = write_script(place / "daemon", DAEMON)
    follower = write_script(place / "follower", FOLLOWER)
    flags = "--floating-ip", f"{IP}/24", "--cwd", ".", "--leader-script", f"{daemon} &", "--follower-script", follower
    command = ["init"]
    for host in hosts.values():
        printed = host.zraft(*command, "--listen", f"tcp://{host.address}:7100", *map(str, flags))
        command = command if command[1:] else ["join", re.search(r"zraft1\w+", printed)[0]]

    def notes(count):
        file = place / "notes"
        lines = file.read_text().splitlines() if file.exists() else []
        return len(lines) >= count and lines

    eventually("the job is up", lambda: notes(1))
    hosts["a"].zraft("member", "drain", "a")
    first = eventually("the job has moved", lambda: notes(4))[-1][0]
    expected = ["a up", "a has 0 addresses", "a saved", f"{first} up"]
    assert notes(4) == expected

    hosts[first].zraft("job", "restart")
    name = eventually("the job has restarted", lambda: notes(7))[-1][0]
    expected += [f"{first} has 0 addresses", f"{first} saved", f"{name} up"]
    assert notes(7) == expected

    pid = int((hosts[name].directory / "pid").read_text())
    node = pid
    for _ in ("holder", "keeper", "guard", "node"):
        node = int(status_fields(node)["PPid"])
    os.kill(node, signal.SIGKILL)
    assert eventually("the job has failed over", lambda: notes(10))[7:9] == [f"{name} has 0 addresses", f"{name} saved"]
    assert not alive(pid)
    assert record.arrivals() == 4
