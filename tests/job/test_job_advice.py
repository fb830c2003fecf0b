"""The advice of the job commands works for the cluster that it is given for. Without processes."""

import socket
from pathlib import Path

import msgspec
import pytest

from tests.replica import job_situations as situations
from zraft import config
from zraft.admin.observe import drift
from zraft.cli import hooks
from zraft.cli.common import nearby, target
from zraft.cli.job import place, show, status
from zraft.cluster import launch
from zraft.config.effective import Report, settings_of
from zraft.config.places import CHECKOUT, LOCK
from zraft.errors import ConfigError, ZraftError
from zraft.job import bundled

NODES = "nodes: [{id: n1, peer: 'ipc:///zt/p', client: 'ipc:///zt/c', events: 'ipc:///zt/e'}]\n"
SAMPLE = Path("scripts/leader.sh")


@pytest.fixture(autouse=True)
def clone(tmp_path, monkeypatch):
    """Make a clone in which honcho runs."""
    monkeypatch.chdir(tmp_path)
    for name in ("config", "scripts", ".zraft"):
        Path(name).mkdir()
    Path("Procfile").touch()
    Path(".zraft", LOCK).touch()
    SAMPLE.write_text((bundled.DIRECTORY / "leader.sh").read_text())
    SAMPLE.chmod(0o700)
    CHECKOUT.write_text(NODES + "hooks: {leader: ../scripts/leader.sh, check_permissions: false}\n")
    settings = config.load(CHECKOUT)
    report = msgspec.to_builtins(Report(settings.path, settings_of(settings, "n1"), True))
    answers = situations.no_job()
    answers["n1"] = msgspec.structs.replace(answers["n1"], settings=report, host=socket.gethostname())
    monkeypatch.setattr(nearby, "_runs_here", lambda _: True)
    monkeypatch.setattr(target, "is_answering", lambda each: CHECKOUT.samefile(each.path))
    for module in (status, drift):
        monkeypatch.setattr(module, "ask_all", lambda each, **_: (each, answers))
    return settings


@pytest.mark.parametrize("has_stopped_cluster", [False, True])
def test_commands_beside_honcho_mean_its_cluster(has_stopped_cluster, capsys):
    if has_stopped_cluster:
        Path(".zraft/cluster.yaml").write_text(NODES)
    ways = r"scripts/leader\.sh.*zraft job reload"
    assert place.file_to_read(None, None).samefile(CHECKOUT)
    with pytest.raises(ConfigError, match=ways):
        place.file_to_change(None, None)
    with pytest.raises(ZraftError, match=ways):
        status.status()
    assert capsys.readouterr().out == "none\n"
    show.show()
    assert "zraft job reload" in capsys.readouterr().out


@pytest.mark.parametrize("hooks", ["{leader: {run: ../start.sh, mode: oneshot}}", "{}"])
def test_advice_names_the_sample_only_if_the_cluster_runs_it(hooks):
    CHECKOUT.write_text(f"{NODES}hooks: {hooks}\n")
    assert "edit hooks.leader in config/cluster.yaml," in place.how_to_give(CHECKOUT)


def test_job_set_is_advised_only_for_a_run_directory():
    assert "zraft job set -- CMD" in place.how_to_give(".zraft/cluster.yaml")
    Path(".zraft").rename("other")
    assert "zraft job set --dir other -- CMD" in place.how_to_give("other/cluster.yaml")
    assert "job set" not in place.how_to_give("own.yaml") + place.how_to_give("")


def test_status_and_hooks_check_notice_an_edited_sample(capsys):
    SAMPLE.write_text("#!/bin/sh\nsleep 60\n")
    with pytest.raises(ZraftError, match=r"was edited.*zraft job reload"):
        status.status()
    hooks.check()
    assert "was edited" in capsys.readouterr().out


@pytest.mark.parametrize(("situation", "count"), [(situations.stopped, 1), (situations.running, 0)])
def test_start_mentions_a_standing_stop(clone, monkeypatch, situation, count):
    SAMPLE.write_text("#!/bin/sh\nsleep 60\n")
    monkeypatch.setattr(launch, "ask_all", lambda each: (each, situation()))
    assert "".join(launch.stop_notes(clone, "--dir b")).count("zraft job start --dir b") == count
