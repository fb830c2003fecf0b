"""Fixtures: temporary directories and clusters; a test fails if one of its processes is left running."""

from collections.abc import Generator, Iterator

import pytest

from tests.compatibility.released_versions import unpack
from tests.promises.promises_bridge import Bridge
from tests.promises.promises_hosts import Host, Network, network_of, this_host
from tests.support.cluster_rig import Cluster
from tests.support.sandbox import Sandbox, sandbox

_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
    return report


@pytest.fixture
def place(request: pytest.FixtureRequest) -> Iterator[Sandbox]:
    """Yield a temporary directory with a short path; all processes started in it must have ended after the test."""
    with sandbox("zp") as path:
        made = Sandbox.with_tmp(path)
        if commit := request.config.getoption("--commit"):
            made.environment["PYTHONPATH"] = str(unpack(commit, path / "code"))
        yield made
        failed = request.node.stash.get(_FAILED, False)
        left = made.remains()
    assert failed or not left, f"left behind: {left}"


@pytest.fixture
def cluster(request: pytest.FixtureRequest, place: Sandbox) -> Iterator[Cluster]:
    """Yield a cluster that is not started; stop it after a successful test if it is running."""
    made = Cluster(place, place.path / "r")
    yield made
    if place.remains() and not request.node.stash.get(_FAILED, False):
        made.control("down")
        place.gone(5)


@pytest.fixture
def here(place: Sandbox) -> Iterator[Host]:
    with this_host(place) as made:
        yield made


@pytest.fixture
def network(here: Host) -> Iterator[Network]:
    with network_of(here) as made:
        yield made


@pytest.fixture
def bridge(here: Host) -> Bridge:
    return Bridge(here)
