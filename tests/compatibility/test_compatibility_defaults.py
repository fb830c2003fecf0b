"""A cluster that a default from the import has left stuck under zraft 0.12 starts again, with its data."""

import re

import pytest

from tests.compatibility.archives import HERE, unpack_project
from tests.support.cluster_rig import temporary_cluster


@pytest.mark.processes
def test_stuck_cluster_starts_with_the_value_that_the_error_names() -> None:
    """A replay needs the first `opened`, but not the first `created`, which the call has.

    `record_cases.py` shows the class.
    """
    with temporary_cluster("zv") as cluster:
        unpack_project(HERE / "varying-default-0.12.0.tar.xz", cluster.place)
        file, before = cluster.place / "blog.py", (cluster.place / "answer").read_text()
        refusal = cluster.run("cluster", "up", "--detach", code=None).stderr
        (value,) = re.findall(r"first value: the field opened with the default ([\d.]+); write this value", refusal)
        file.write_text(file.read_text().replace("time.time()", value))
        started = cluster.run("cluster", "up", "--detach")
        cluster.remember()
        assert "Post.created gets it from datetime.now()" in started.stdout + started.stderr
        assert cluster.run("machine", "call", "blog", "add", "post={}").stdout == before
        cluster.run("cluster", "down")
