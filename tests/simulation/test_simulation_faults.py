"""A fault can come in any state of a simulation."""

from tests.simulation.established_cluster import established
from zraft.simulation.faults import Nemesis
from zraft.wire.script_lease import SECRET_BYTES, Notice


def test_notice_is_forged_before_any_script_has_started() -> None:
    cluster, _, _ = established(3)
    scripts = cluster.context.checker.scripts
    scripts.tokens.clear()
    scripts.notices.append(Notice(1, bytes(SECRET_BYTES), ()))
    assert Nemesis(cluster)._send_notice(forged=True)
