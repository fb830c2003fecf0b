"""The settings that a supervisor passes to a gateway."""

import os

import pytest

from tests.support.sandbox import ROOT
from zraft import config
from zraft.job.checking.start_check import with_bundled
from zraft.supervisor import passed_config


@pytest.mark.parametrize("folder", ["plain", "größe", os.fsdecode(b"gr\xf6\xdfe")], ids=["ascii", "utf-8", "latin-1"])
def test_gateway_gets_exactly_the_settings_of_its_supervisor(monkeypatch, folder):
    variables = {"ZRAFT_HOOKS_LEADER": "{run: [sleep, '9'], env: {A: b}}", "ZRAFT_HOOKS_CHECK": "/bin/true"}
    text = (ROOT / "config/cluster.yaml").read_text()
    running = with_bundled(config.load(f"/{folder}/cluster.yaml", text=text, env=variables))
    with passed_config.offered(running) as descriptor:
        monkeypatch.setenv(passed_config.VARIABLE, str(os.dup(descriptor)))
    assert passed_config.take() == running
    assert passed_config.take() is None, "as under a supervisor of 0.16"
