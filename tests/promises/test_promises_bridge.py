"""The bridge of the tests loses the packets that it is told to lose, and no others."""

import errno
import select
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.promises.promises_bridge import Bridge, Machine, needs_bridge
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S), needs_bridge]


def greetings() -> Iterator[list[str]]:
    """Greet the first addresses again and again; yield the addresses whose greetings have come in the meantime."""
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.bind(("", 7))
        while True:
            heard, until = set(), time.monotonic() + 0.1
            for number in range(1, 5):
                try:
                    line.sendto(b"", (f"10.0.0.{number}", 7))
                except OSError as error:
                    if error.errno != errno.ENETUNREACH:  # A machine that moves has no address for a moment.
                        raise
            while select.select([line], [], [], max(0, until - time.monotonic()))[0]:
                heard.add(line.recvfrom(1)[1][0][-1])
            yield sorted(heard)


def test_bridge_cuts_heals_and_moves(bridge: Bridge):
    a, b, c = map(bridge.machine, "abc")
    with ExitStack() as stack:
        heard = {each: stack.enter_context(each.repeating(greetings)) for each in (a, b, c)}

        def hears(machine: Machine, numbers: str) -> None:
            known = len(heard[machine])
            eventually(f"{machine} hears {numbers}", lambda: heard[machine][known:][-3:] == [list(numbers)] * 3, SOON_S)

        hears(a, "123")
        assert len(a.processes()) == 1
        bridge.cut([a], [b, c])
        hears(a, "1")
        hears(b, "23")
        bridge.heal()
        bridge.cut_one_way([a], [b])
        hears(a, "123")
        hears(b, "23")
        c.move("10.0.0.4")
        hears(a, "124")
    a.replace_file("/etc/hosts", "only here\n")
    assert [each.run("cat", "/etc/hosts") == "only here\n" for each in (a, b)] == [True, False]
    assert a.run("pwd") == f"{a.directory}\n"
