"""How a script's order changes if another program starts it: the holder of floating IPs, or ``env``."""

import pytest

from tests.hooks.hooks_rig import run_order
from zraft.floating_ip.command_line import EVENTS, ON_PATH, Call
from zraft.hooks.guard.protocol import HOLDER_CHANNEL
from zraft.hooks.running.address_order import for_addresses
from zraft.job.script_env import with_all_variables


@pytest.mark.parametrize("event", EVENTS)
def test_holder_gets_a_channel_only_for_the_leader_script(event: str) -> None:
    arguments = ("192.0.2.9/24", "--", "job")
    order = run_order(1, event, *ON_PATH, *arguments)
    held = for_addresses(order, Call.parse(arguments), {}, may_exit=False, may_fail=False)
    assert (HOLDER_CHANNEL in held["env"]) == (event == "leader")


@pytest.mark.parametrize(
    ("argv", "started"),
    [
        (["/bin/sh", "-c", "exec job a=b"], ["/usr/bin/env", "--", "job", "a=b"]),
        (["/bin/sh", "-c", "exec ./a=b"], ["/bin/sh", "-c", "exec ./a=b"]),
        (["/srv/job"], ["/srv/job"]),
    ],
    ids=["one program", "program named like a variable", "no shell"],
)
def test_env_replaces_only_a_shell_whose_program_it_can_start(argv: list[str], started: list[str]) -> None:
    assert with_all_variables(argv, {"a.b": "1"}, "/")[0] == started
