"""When a failing health check is excused because the host shuts down."""

import subprocess
from unittest.mock import Mock

import pytest

from zraft.hooks.deciding.health_check import CheckContext, CheckResult
from zraft.node import shutdown_watch
from zraft.node.shutdown_watch import ASK_EVERY_MS, ShutdownWatch

LEADING = CheckContext(leader_run=1)
FAILING = CheckResult(passed_at=0)


@pytest.fixture
def systemctl(monkeypatch):
    """Give a stand-in that is asked at once, without a thread."""
    run = Mock(return_value=Mock(stdout=b"stopping\n"))
    monkeypatch.setattr(shutdown_watch, "threading", Mock(Thread=lambda target, **_: Mock(start=target)))
    monkeypatch.setattr(subprocess, "run", run)
    return run


@pytest.mark.parametrize(("context", "result"), [(LEADING, CheckResult()), (CheckContext(), FAILING)])
def test_systemd_is_not_asked_for_a_healthy_job_or_on_a_standby(systemctl, context, result):
    assert ShutdownWatch().context_for(context, result, 0) == context
    systemctl.assert_not_called()


@pytest.mark.parametrize("later", [Mock(stdout=b"degraded\n"), subprocess.TimeoutExpired("systemctl", 5)])
def test_check_is_excused_only_while_systemd_says_that_it_stops(systemctl, later):
    watch = ShutdownWatch()
    assert watch.context_for(LEADING, FAILING, 0).is_restarting
    systemctl.side_effect = [later]
    assert watch.context_for(LEADING, FAILING, ASK_EVERY_MS - 1).is_restarting
    assert not watch.context_for(LEADING, FAILING, ASK_EVERY_MS).is_restarting


@pytest.mark.usefixtures("systemctl")
def test_excuse_ends_with_the_job():
    watch = ShutdownWatch()
    assert watch.context_for(LEADING, FAILING, 0).is_restarting
    assert not watch.context_for(CheckContext(), FAILING, 1).is_restarting
