"""Projects keep copies of the sample hooks of the release that they started with."""

import shutil
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import temporary_cluster
from tests.compatibility.released_versions import LATEST, V0_18, unpack
from zraft import config
from zraft.job import bundled
from zraft.job.checking.startcheck import check_hooks, with_bundled

CONFIG = """
hooks: {leader: scripts/leader.sh, follower: scripts/follower.sh}
nodes:
- {id: n1, peer: "ipc://n1.peer", client: "ipc://n1.client", events: "ipc://n1.events"}
"""


def samples(place: Path, release: str, mode: int) -> tuple[Path, Path]:
    scripts = place / "scripts"
    if release == V0_18:  # Planted bugs are tested in a copy without the git history.
        shutil.copytree(Path(__file__).with_name("samples-0.18"), scripts)
    else:
        unpack(release, place, runs_commands=False)
    scripts.chmod(0o755)
    leader = scripts / "leader.sh"
    follower = scripts / "follower.sh"
    leader.chmod(mode)
    follower.chmod(mode)
    return leader, follower


def load(place: Path) -> config.Config:
    return with_bundled(config.load(place / "cluster.yaml", text=CONFIG, env={}))


@pytest.mark.parametrize("release", [V0_18, LATEST])
@pytest.mark.parametrize("mode", [0o777, 0o644])
def test_unchanged_sample_is_replaced_by_the_bundled_script(tmp_path, release, mode):
    samples(tmp_path, release, mode)
    found = load(tmp_path)
    assert check_hooks(found) == ([], [])
    for event in ("leader", "follower"):
        assert found.hooks.program(event).run[-1] == str(bundled.DIRECTORY / f"{event}.sh")


@pytest.mark.parametrize(
    ("before", "after"),
    [("#!/bin/sh", "#!/tmp/sh"), ("set -eu", "set -ex"), ("# Put here", "#\rPut here"), ("# continues.", "continues")],
)
@pytest.mark.parametrize("mode", [0o777, 0o775])
def test_edited_sample_is_checked_like_any_script(tmp_path, before, after, mode):
    leader, _ = samples(tmp_path, V0_18, 0o755)
    leader.write_text(leader.read_text().replace(before, after))
    leader.chmod(mode)
    assert bundled.original_of(str(leader)) is None
    errors, warnings = check_hooks(load(tmp_path))
    assert f"{leader} is writable by" in " ".join(errors + warnings)


def test_sample_under_the_other_name_is_no_copy(tmp_path):
    leader, follower = samples(tmp_path, V0_18, 0o777)
    leader.write_bytes(follower.read_bytes())
    assert bundled.original_of(str(leader)) is None


def test_script_that_the_user_has_filled_in_does_not_replace_a_sample(tmp_path, monkeypatch):
    """In a clone, users edit the bundled scripts themselves."""
    leader, _ = samples(tmp_path / "project", V0_18, 0o777)
    own, _ = samples(tmp_path / "clone", LATEST, 0o755)
    own.write_text("#!/bin/sh\nstart-database\n")
    monkeypatch.setattr(bundled, "DIRECTORY", own.parent)
    assert bundled.original_of(str(leader)) is None


@pytest.mark.processes
def test_cluster_starts_with_samples_that_every_user_can_write():
    with temporary_cluster("zsa") as cluster:
        samples(cluster.place, V0_18, 0o777)
        file = cluster.place / "cluster.yaml"
        file.write_text(CONFIG)
        cluster.run("cluster", "up", "--detach", "--config", file)
        cluster.run("cluster", "restart", "--config", file)
        cluster.run("cluster", "down", "--config", file)
