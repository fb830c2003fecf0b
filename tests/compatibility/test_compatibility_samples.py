"""Projects have copies of the sample hooks of the previous release."""

from pathlib import Path

import pytest

from tests.compatibility.released_versions import LATEST, unpack
from zraft import config
from zraft.job import bundled
from zraft.job.checking.start_check import check_hooks, with_bundled

CONFIG = """
hooks: {leader: scripts/leader.sh, follower: scripts/follower.sh}
nodes:
- {id: n1, peer: "ipc://n1.peer", client: "ipc://n1.client", events: "ipc://n1.events"}
"""


def samples(place: Path, mode: int) -> tuple[Path, Path]:
    scripts = unpack(LATEST, place) / "scripts"
    scripts.chmod(0o755)
    leader = scripts / "leader.sh"
    follower = scripts / "follower.sh"
    leader.chmod(mode)
    follower.chmod(mode)
    return leader, follower


def load(place: Path) -> config.Config:
    return with_bundled(config.load(place / "cluster.yaml", text=CONFIG, env={}))


@pytest.mark.parametrize("mode", [0o777, 0o644])
def test_unchanged_sample_is_replaced_by_the_bundled_script(tmp_path, mode):
    samples(tmp_path, mode)
    found = load(tmp_path)
    assert check_hooks(found) == ([], [])
    for event in ("leader", "follower"):
        assert found.hooks.program(event).run[-1] == str(bundled.DIRECTORY / f"{event}.sh")


@pytest.mark.parametrize(("before", "after"), [("#!/bin/sh", "#!/tmp/sh"), ("set -eu", "set -ex")])
@pytest.mark.parametrize("mode", [0o777, 0o775])
def test_edited_sample_is_checked_like_any_script(tmp_path, before, after, mode):
    leader, _ = samples(tmp_path, 0o755)
    leader.write_text(leader.read_text().replace(before, after))
    leader.chmod(mode)
    assert bundled.original_of(str(leader)) is None
    errors, warnings = check_hooks(load(tmp_path))
    assert f"{leader} is writable by" in " ".join(errors + warnings)
