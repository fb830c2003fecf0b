"""The line about the pause after the loss of a host. The times are added up by hand."""

import pytest

from zraft import config
from zraft.hooks.checking.host_loss import start_lines

ONESHOT = "leader: {run: /a, mode: oneshot}"
NODES = "nodes: [{id: a, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]"


def load(place, hooks, more="membership: {file: members.yaml}"):
    return config.load(place / "cluster.yaml", text=f"{NODES}\n{more}\nhooks: {{{hooks}}}", env={})


@pytest.mark.parametrize(
    ("hooks", "seconds", "setting"),
    [
        ("leader: /a", "8.9", None),
        (f"{ONESHOT}, follower: /b", "82.9", "hooks.follower.timeout_ms"),
        (f"{ONESHOT}, follower: {{run: /b, timeout_ms: 6000}}, grace_ms: 10000", "23.0", "hooks.grace_ms"),
        (f"{ONESHOT}, follower: {{run: /b, timeout_ms: 6000}}, stop: /c", "82.9", "hooks.stop.timeout_ms"),
        ("leader: /a, yield_after_ms: 12500", "23.0", "hooks.yield_after_ms"),
        ("leader: /a, clock_drift_max: 0.5", "20.5", "hooks.clock_drift_max"),
    ],
)
def test_pause_is_told_and_a_long_one_names_its_setting(tmp_path, hooks, seconds, setting):
    (line,) = start_lines(load(tmp_path, hooks))
    assert f" {seconds} s " in line and (f"{setting} counts most" in line if setting else "counts" not in line)


def test_one_host_is_not_told_of_its_own_loss(tmp_path):
    assert not start_lines(load(tmp_path, "leader: /a", ""))
    assert not start_lines(load(tmp_path, f"{ONESHOT}, follower: /b", ""))


def test_nothing_is_told_without_a_leader_script(tmp_path):
    assert start_lines(load(tmp_path, "follower: /b")) == []
