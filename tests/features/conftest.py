"""A cluster shared by all tests of this directory, and helpers of other test directories."""

from collections.abc import Iterator

import pytest

from tests.replica.virtual_fixtures import cluster, leader, session
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script

__all__ = ["app", "cluster", "leader", "session"]


@pytest.fixture(scope="package")
def app() -> Iterator[Cluster]:
    """Start three nodes with a script for both roles and an environment file; tests must leave them running."""
    with temporary_cluster("zy") as made:
        script = write_script(made.place / "role.sh", f'echo "$1 $3" >> {made.place}/ran')
        (made.place / ".env").write_text(
            "ZRAFT_APP_NAME=shop\nZRAFT_LOGGING=DEBUG\nexport ZRAFT_ELECTION_TIMEOUT_UPPER_MILLIS=900  # milliseconds\n"
            'ZRAFT_LOG_JSON="true"\n'
        )
        made.run(
            "cluster",
            "up",
            "--nodes",
            "3",
            "--detach",
            "--env-file",
            ".env",
            "--leader-script",
            str(script),
            "--follower-script",
            str(script),
        )
        made.remember()
        yield made
        made.stop_and_check(3)
