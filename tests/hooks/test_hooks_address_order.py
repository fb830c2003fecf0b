"""The order for a hook with floating IPs: what goes to the holder's command, and what stays with the holder."""

import json
import signal

from tests.hooks.hooks_rig import run_order
from zraft.floating_ip.command_line import ON_PATH, Call, setting_text
from zraft.hooks.running.address_order import for_addresses
from zraft.system.process_tree import SignalTo

ADDRESS = ("192.0.2.9/24",)
USER = {"uid": 7, "gid": 7, "groups": []}


def held(event: str, command: tuple[str, ...], *, may_exit: bool = False, **fields) -> dict:
    order = run_order(1, event, "/holder") | {"timeout_ms": 500, "user": USER, "cwd": "/srv", "env": {"A": "1"}}
    call = Call(ADDRESS, command, program=("/holder",))
    return for_addresses(order | fields, call, {"PATH": "/bin"}, may_exit=may_exit, may_fail=False, stop_grace_ms=900)


def test_leader_hook_moves_the_settings_of_its_command_out_of_the_order() -> None:
    options = {"signal_to": SignalTo.MAIN, "ends_at_failure": True, "daemon_within_ms": 5}
    order = held("leader", ("job",), may_exit=True, stop_signal=signal.SIGINT, **options)
    assert json.loads(setting_text(order["env"])) == {
        "user": USER,
        "cwd": "/srv",
        "env": {"A": "1"},
        "may_exit": True,
        "may_fail": False,
        "signal_to": "main",
        "reports_failure": True,
        "stop_grace_ms": 900,
        "daemon_within_ms": 5,
        "stop_signal": signal.SIGINT,
    }
    assert (order["user"], order["cwd"], order["timeout_ms"], order["signal_to"]) == (None, "/", None, "main")
    assert order.keys().isdisjoint({"stop_signal", "ends_at_failure"})
    assert order["env"]["PATH"] == "/bin"
    assert "A" not in order["env"]


def test_follower_hook_keeps_its_stop_signal_and_timeout() -> None:
    order = held("follower", ("job",), stop_signal=signal.SIGINT)
    assert (order["stop_signal"], order["timeout_ms"]) == (signal.SIGINT, 500)
    assert json.loads(setting_text(order["env"])).keys().isdisjoint({"stop_signal", "stop_grace_ms"})


def test_holder_without_a_command_loses_only_its_stop_signal() -> None:
    order = held("follower", (), stop_signal=signal.SIGINT)
    assert "stop_signal" not in order
    assert (order["user"], order["cwd"], order["env"]) == (USER, "/srv", {"A": "1"})


def test_holder_on_the_path_is_replaced_by_that_of_this_installation() -> None:
    order = for_addresses(run_order(1, "leader", *ON_PATH, *ADDRESS), Call(ADDRESS), {}, may_exit=False, may_fail=False)
    assert order["argv"][1].endswith("/hooks/bin/zraft-floating-ip")


def test_holder_alone_gets_sigterm_if_its_command_has_another_stop_signal() -> None:
    order = held("leader", ("job",), may_exit=False, stop_signal=signal.SIGINT)
    assert (order["signal_to"], json.loads(setting_text(order["env"]))["signal_to"]) == ("group", "all")
