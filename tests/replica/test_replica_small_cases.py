"""Rules of a replica's parts that need no cluster."""

from types import SimpleNamespace

import pytest

from zraft.replica import log_limit, log_text
from zraft.replica.membership.addresses import Addresses, Endpoints
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.requests import Batch

OLD = Endpoints("ipc:///p", "ipc:///c", "ipc:///e")
NEW = Endpoints("ipc:///p2", "ipc:///c2", "ipc:///e2")


@pytest.mark.parametrize(("machine", "may_be_fixed"), [("jobs", True), (log_limit.KEYS, False)])
def test_only_a_command_for_the_failing_machine_may_fix_its_snapshot(machine, may_be_fixed):
    limit = log_limit.LogLimit(SimpleNamespace(log_bytes=0))
    limit.failed(SimpleNamespace(machine="jobs", reason="it has raised"), period=1)
    assert limit.admit(Batch(1, 1, machine, [b""]), 10) is None
    assert limit.may_be_fixed is may_be_fixed


def test_configuration_overrules_the_log_if_it_lists_a_node_elsewhere_or_as_joined():
    addresses = Addresses({"n1": NEW, "n2": OLD}, joined=["n2"])
    assert addresses.is_listed_anew("n1", [OLD])
    assert addresses.is_listed_anew("n2", [])
    assert not addresses.is_listed_anew("n1", [])
    assert not addresses.is_listed_anew("n2", [OLD])
    assert not addresses.is_listed_anew("n3", [OLD])


def test_line_of_a_power_off_says_that_the_target_has_answered():
    event = HookEvent(
        hook="", event="power_off", seq=1, term=1, state=HookState.ENDED, target="n2", target_answered=True
    )
    _, line = log_text.hook_line(event)
    assert line.endswith("; n2 answered")


def test_line_of_a_start_says_that_the_hook_is_the_bundled_one():
    event = HookEvent(hook="", event="leader", seq=1, term=1, state=HookState.STARTED, is_bundled=True)
    _, line = log_text.hook_line(event)
    assert line.endswith(": bundled script")
