"""A cluster that tests may break, and programs. The other tests use the fixtures of the plugin."""

import os
import signal
from contextlib import suppress

import pytest

from tests.patterns.programs import Programs
from tests.support.cluster_rig import temporary_cluster


@pytest.fixture(scope="module")
def three():
    with temporary_cluster("zp") as made:
        made.run("cluster", "up", "--nodes", "3", "--detach")
        made.remember()
        yield made
        made.run("cluster", "down")


@pytest.fixture
def programs(zraft_config, tmp_path):
    yield (made := Programs(tmp_path))
    for each in made.started:
        with suppress(ProcessLookupError):
            os.killpg(each.pid, signal.SIGKILL)
        each.wait()
