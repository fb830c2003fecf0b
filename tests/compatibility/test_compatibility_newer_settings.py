"""Processes of an older release get no setting that they do not know, and the refusal says to upgrade them."""

import pytest

from tests.compatibility.released_versions import NEW, V0_18, V0_19, install_over, old_cluster


@pytest.mark.processes
@pytest.mark.parametrize(
    ("release", "flags"),
    [(V0_19, ("--signal-to", "main")), pytest.param(V0_18, ("--stop-grace", "20"), marks=pytest.mark.thorough)],
)
def test_refusal_says_that_nodes_and_supervisor_must_be_upgraded(release, flags):
    with old_cluster("zn", release, nodes=1) as (cluster, code):
        saved = cluster.file.read_text()
        refusal = cluster.run("job", "set", *flags, code=2, **NEW).stderr
        assert "nodes of this host must be upgraded" in refusal and flags[0] in refusal

        install_over(code)
        cluster.run("cluster", "restart", **NEW)
        refusal = cluster.run("job", "set", *flags, code=2, **NEW).stderr
        assert "nothing was saved: the supervisor must be upgraded" in refusal and flags[0] in refusal
        assert cluster.file.read_text() == saved
        cluster.run("job", "set", "--signal-to", "group", **NEW)
