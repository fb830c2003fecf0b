"""Links and floating IPs in fitness and verdict, and a check that passes on one host. In virtual time."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.replica.virtual_service import REQUIRED, Service, pair
from zraft.admin.observe.verdict import Level, judge
from zraft.hooks.deciding.health_check import CheckResult
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event
from zraft.wire.requests import FloatingIpView, Outcome

DOWN = {"link_failure": "eth1 is down"}


def set_check(service, id, **result):
    service.checks[id] = CheckResult(**result)
    service[id].replica.placement.fitness_changed()
    service[id].turn()
    service.run(300)


def test_standby_without_a_link_is_no_last_resort():
    service = pair(checks={"n2": DOWN})
    service.says(Level.DEGRADED, "n2 is not ready to run the job: it cannot hold its floating IP: eth1 is down")
    service.run(1_000)
    assert service.drain("n1").outcome == Outcome.INVALID
    service["n1"].kill()
    service.run(30_000)
    assert not service.holders()
    service.says(Level.FAILING, "No node can run")


def test_return_of_the_link_ends_the_pause_of_the_script():
    service = Service(1)
    for _ in range(5):
        service.run(20_000)
        service["n1"].guard.leader_ends(1)
        service["n1"].turn()
    set_check(service, "n1", **DOWN)
    before = len(service.variables("n1", "leader", "TERM"))
    set_check(service, "n1")
    assert len(service.variables("n1", "leader", "TERM")) == before + 1


def test_check_that_passes_on_one_host_leaves_the_verdict_ok():
    fails = REQUIRED | {"is_only_one": True}
    service = pair(checks={"n2": fails})
    service.says(Level.OK)
    assert not service.statuses()["n2"].warnings
    set_check(service, "n1", **fails)
    service.says(Level.FAILING)
    set_check(service, "n2", is_required=True, is_only_one=True)
    service.served_by("n2")
    service.says(Level.OK)
    set_check(service, "n1", **fails, **DOWN)
    service.says(Level.DEGRADED, "eth1 is down")


@pytest.mark.parametrize(
    ("on_leader", "level", "text"),
    [
        (FloatingIpView("10.0.0.9", is_here=True), Level.OK, "has been running"),
        (FloatingIpView("10.0.0.9"), Level.FAILING, "but 10.0.0.9 is not there"),
        (FloatingIpView("10.0.0.9", is_here=True, is_contested=True), Level.FAILING, "another host answers"),
        (FloatingIpView("10.0.0.8", is_here=True), Level.DEGRADED, "differ (n1: 10.0.0.8; n2: 10.0.0.9); give"),
    ],
)
def test_verdict_follows_the_addresses_of_the_leader(on_leader, level, text):
    service = pair()
    service.run(6_000)
    views = {"n1": [on_leader], "n2": [FloatingIpView("10.0.0.9")], "n3": []}
    verdict = judge({id: replace(each, floating_ips=views[id]) for id, each in service.statuses().items()})
    assert verdict.level is level and text in " ".join(verdict.lines())


def test_leader_with_the_address_but_without_its_service_is_degraded():
    statuses = {
        id: replace(each, floating_ips=[FloatingIpView("10.0.0.9", id == "n1")])
        for id, each in pair().statuses().items()
    }
    for has_service, level, text in (
        ("n1", Level.DEGRADED, "n1: 10.0.0.9 with a script; n2: 10.0.0.9)"),
        ("n2", Level.DEGRADED, "It is configured on n2"),
    ):
        verdict = judge(statuses | {has_service: replace(statuses[has_service], has_service=True)})
        assert verdict.level is level and text in verdict.advice


def test_monitor_and_page_name_the_holder():
    status, model = (
        replace(pair().statuses()["n1"], floating_ips=[FloatingIpView("fd00::9", True)]),
        MonitorModel(["n1"]),
    )
    model.add(Event(1, "zraft", "n1", "b", 1, 0, status.term, "leader", "status", to_builtins(status)), 0)
    assert model.scene(0, 0).nodes[0].about.startswith("has fd00::9")
