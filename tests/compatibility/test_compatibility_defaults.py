"""A cluster that a default from the import has left stuck under zraft 0.12 starts again, with its data."""

import re

import pytest

from tests.cluster.cluster_rig import temporary_cluster
from tests.compatibility.released_versions import NEW, V0_12, unpack

BLOG = """
import dataclasses, time, zraft
from datetime import datetime

@dataclasses.dataclass
class Post:
    created: datetime = datetime.now()

class Blog(zraft.Replicated):
    opened: float = time.time()
    posts: list[Post] = []

    @zraft.command
    def add(self, post: Post) -> tuple[float, Post]:
        self.posts.append(post)
        return self.opened, self.posts[0]
"""


@pytest.mark.processes
def test_stuck_cluster_starts_with_the_value_that_the_error_names() -> None:
    """A replay needs the first `opened`, but not the first `created`, which the call has."""
    with temporary_cluster("zv") as cluster:
        cluster.environment["PYTHONPATH"] = str(unpack(V0_12, cluster.place / "code"))
        (file := cluster.place / "blog.py").write_text(BLOG)
        cluster.run("cluster", "up", "--detach", "--nodes", "1", "--machine", "blog:Blog")
        cluster.remember()
        before = cluster.run("machine", "call", "blog", "add", "post={}").stdout
        cluster.run("cluster", "down")
        cluster.environment |= NEW
        refusal = cluster.run("cluster", "up", "--detach", code=None).stderr
        (value,) = re.findall(r"first value: the field opened with the default ([\d.]+); write this value", refusal)
        file.write_text(BLOG.replace("time.time()", value))
        started = cluster.run("cluster", "up", "--detach")
        cluster.remember()
        assert "Post.created gets it from datetime.now()" in started.stdout + started.stderr
        assert cluster.run("machine", "call", "blog", "add", "post={}").stdout == before
        cluster.run("cluster", "down")
