"""Two of three nodes lose their data, with real processes. The printed commands keep the data of either side."""

import re
import shlex
import shutil

import pytest

from tests.promises.promises_hosts import Host, configure, local_nodes
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from zraft import config

pytestmark = pytest.mark.processes


def status_with(here: Host, words: str) -> str:
    return eventually(words, lambda: words in (said := here.zraft("status", code=None)) and said, SOON_S)


def test_start_after_the_loss_of_a_majority_prints_the_line_that_keeps_the_data(here: Host) -> None:
    where, data = ("--dir", "my cluster"), here.place.path / "my cluster/data"
    here = here.under("env", "ZRAFT_CONFIG=my cluster/cluster.yaml")
    here.up(*where)
    here.zraft("kv", "put", "order", "42")
    here.leader()
    here.zraft("cluster", "down")
    shutil.rmtree(data / "n1")
    assert "existing data of 2 of 3 nodes" in here.zraft("cluster", "up", "--detach", *where)
    here.zraft("cluster", "down")
    shutil.rmtree(data / "n2")
    said = here.zraft("cluster", "up", "--detach", *where, code=3)
    assert "only that of n3 is left" in said
    said = here.zraft(*shlex.split(said.partition("Run: zraft ")[2]))
    here.zraft(*shlex.split(re.search(r"Start it with zraft (.*), then", said)[1]), "--detach")
    assert here.zraft("kv", "get", "order").strip() == "42"


def test_emptied_nodes_beside_a_survivor_start_no_second_job_and_repeat_no_token(here: Host) -> None:
    path = here.place.path
    job = write_script(path / "job", f'echo "$ZRAFT_FENCING_TOKEN" >> {path}/tokens; exec sleep 1000')
    file = configure(here.place, local_nodes(3), hooks={"leader": str(job), "grace_ms": 300})
    settings = config.load(file)
    nodes = {node.id: here.node(node.id) for node in settings.nodes}
    survivor = here.leader()["node"]
    tokens = eventually("the job", lambda: (path / "tokens").exists() and (path / "tokens").read_text(), SOON_S)
    for name in nodes.keys() - {survivor}:
        nodes[name].kill()
        nodes[name].wait()
        settings.data_directory(name).rename(path / f"lost-{name}")  # Its guard may still be writing there.
    nodes |= {name: here.node(name) for name in nodes.keys() - {survivor}}
    said = status_with(here, f"on {survivor}, zraft cluster recover")
    assert said.startswith("NO LEADER") and "member replace" not in said
    here.zraft("kv", "put", "order", "0", "--timeout", "5", code=3)  # Longer than empty nodes wait for an answer.
    assert (path / "tokens").read_text() == tokens

    for node in nodes.values():
        node.terminate()
    for node in nodes.values():
        node.wait(SOON_S)
    assert f"only that of {survivor} is left" in here.zraft("cluster", "up", "--config", file, code=3)
    here.zraft("cluster", "recover", "--yes-lose", f"{settings.cluster_id:016x}")
    here.node(survivor)
    later = eventually("the job", lambda: (path / "tokens").read_text().removeprefix(tokens), SOON_S)
    assert int(later) > int(tokens.split()[-1])


@pytest.mark.parametrize("kept", ["old", "new"])
def test_survivor_of_a_second_founding_keeps_its_data_until_a_side_is_chosen(here: Host, kept: str) -> None:
    data = here.place.path / ".zraft/data"
    here.up()
    here.zraft("kv", "put", "side", "old")
    here.leader()
    here.zraft("cluster", "stop", "n1", "n2", "n3")
    shutil.rmtree(data / "n1")
    shutil.rmtree(data / "n2")
    assert "zraft cluster down && zraft cluster recover" in here.zraft("cluster", "start", "n1", "n2", code=3)
    assert "only that of n3 is left" in here.zraft("cluster", "restart", code=3)
    (data / "n3").rename(data / "elsewhere")  # As if it were on another host.
    here.zraft("cluster", "start", "n1", "n2")
    (data / "elsewhere").rename(data / "n3")
    here.zraft("kv", "put", "side", "new", "--timeout", "30")
    here.zraft("cluster", "start", "n3")
    said = status_with(here, "n3 stays out")
    assert said.startswith("FAILING") and "member replace" not in said
    assert here.zraft("kv", "get", "side", "--node", "n3", "--stale").strip() == "old"
    if kept == "old":
        assert "from n3" not in here.zraft("snapshot", "save", "new.snap")
        here.zraft("cluster", "down")
        assert "lacks the data of n3" in here.zraft("cluster", "up", "--detach", code=1)
        here.zraft("status", "--check", code=1)
        here.zraft("cluster", "down")
        assert "--node n3 keeps" in here.zraft("cluster", "recover", code=2)
        cluster_id = config.load(data.with_name("cluster.yaml")).cluster_id
        here.zraft("cluster", "recover", "--node", "n3", "--yes-lose", f"{cluster_id:016x}")
        here.zraft("cluster", "up", "--detach")
        here.zraft("cluster", "add", "2")
    else:
        assert "from n3" in here.zraft("snapshot", "save", "old.snap", "--node", "n3", "--stale")
        here.zraft("cluster", "stop", "n3")
        (data / "n3").rename(data / "n3.old")
        here.zraft("cluster", "start", "n3")
    status_with(here, "3 of 3 nodes up")
    here.leader()
    assert here.zraft("kv", "get", "side", "--node", "n3", "--stale").strip() == kept
