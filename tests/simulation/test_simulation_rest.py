"""Scripts come to rest under each steady fault of the simulator (L9)."""

import pytest

from tests.simulation.serving_cluster import holders, serving
from zraft.simulation.rest import Rest


@pytest.mark.medium
@pytest.mark.parametrize("check", [Rest.check_failing_script, Rest.check_slow_disk, Rest.check_role_script])
def test_scripts_come_to_rest_and_one_node_serves(check) -> None:
    settings = {"priorities": (2, 1, 1), "is_check_required": True, "disk_stall_ms": 1_000, "check_timeouts": 0.5}
    cluster, _, _ = serving(leader_mode="service", **settings)
    cluster.context.healed = True
    assert cluster.run_until(lambda: holders(cluster) == ["n1"], 30_000)
    cluster.run_for(5_000)
    check(Rest(cluster, [*cluster.running()]))
    assert cluster.context.checker.checked["L9"] == 1
    assert len(holders(cluster)) == 1 and (holders(cluster) == ["n1"]) is (check is Rest.check_role_script)
