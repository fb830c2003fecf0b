"""The page "Production" works as written, on three hosts of a bridge."""

import re
import sys

import pytest

from tests.promises.promises_bridge import Bridge, needs_bridge
from tests.support.awaiting import eventually
from tests.support.manual import PAGE_OF

pytestmark = [pytest.mark.processes, needs_bridge]


def test_two_hosts_and_a_tie_breaker_work_as_written(bridge: Bridge) -> None:
    """The comment after a command that only looks is a part of its output."""
    page = PAGE_OF["production"].read_text()
    (script,) = re.findall(r"^```sh\n(#!.*?)^```$", page, re.DOTALL | re.MULTILINE)
    hosts = {name: bridge.machine(name) for name in "abc"}
    for name in "ab":
        hosts[name].run("sh", "-c", 'printf %s "$0" > service.sh', script)

    def run(name: str, command: str) -> str:
        return hosts[name].run("sh", "-c", f'zraft() {{ {sys.executable} -m zraft "$@"; }}; {command}')

    def shows(name: str, command: str, text: str) -> None:
        def is_shown() -> bool:
            printed = run(name, f"{command} || echo exit code $?")
            return text in printed and "exit code" not in printed

        eventually(f"{name}$ {command} succeeds, and prints {text!r}", is_shown)

    token = ""
    lines = re.findall(r"^(\w)\$ (.*?)(?: +# (.*))?$", page, re.MULTILINE)
    for name, command, comment in lines:
        if command.startswith(("cat ", "zraft status")):
            shows(name, command, comment)
        else:
            printed = run(name, command.replace("TOKEN", token))
            token = next(iter(re.findall(r"zraft1\w+", printed)), token)

    assert hosts["a"].run("cat", "service.log").count("a serves") == 1, "the service stays on b"
    run("b", "zraft cluster down")
    shows("a", "sed 1d service.log", "a serves")
    shows("c", "zraft status --check", "DEGRADED")
    _, alert, _ = lines[-1]
    shows("c", f"! {alert}", "")
