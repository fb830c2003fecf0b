"""``zraft leader`` on real nodes: shows the leader, transfers leadership, and runs a command for each new leader."""

import json
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.pipes import read_lines
from tests.support.sandbox import ZRAFT

pytestmark = pytest.mark.processes


class Watch:
    """A running ``zraft leader --watch -- CMD``, and the leader and term of each run of CMD."""

    def __init__(self, clusters: Cluster) -> None:
        self.notes = clusters.place / "notes"
        self.process = subprocess.Popen(
            [
                *ZRAFT,
                "leader",
                "--watch",
                "--json",
                "--",
                "sh",
                "-c",
                f'echo "$ZRAFT_LEADER $ZRAFT_TERM" >> {self.notes}',
            ],
            cwd=clusters.place,
            env=clusters.environment,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.lines: list[dict] = []
        self.thread = read_lines(self.process, lambda line: self.lines.append(json.loads(line)))

    def noted(self) -> list[tuple[str, int]]:
        lines = self.notes.read_text().splitlines() if self.notes.exists() else []
        return [(line.split()[0], int(line.split()[1])) for line in lines]

    def follows(self, shared: Cluster) -> dict:
        """Wait until the command has run for the current leader; return the output of `zraft leader`."""

        def found() -> dict | None:
            now = json.loads(shared.run("leader", "--json", code=None).stdout)
            return now if (now["leader"], now["term"]) in self.noted() else None

        return eventually("a run for the leader", found)

    def check(self) -> None:
        """Check that each leader was printed and had a run at most once, in the order of terms."""
        terms = [term for _, term in self.noted()]
        noted = set(self.noted())
        eventually("all are told of", lambda: noted <= {(line["leader"], line["term"]) for line in self.lines})
        told = [line["term"] for line in self.lines]
        assert sorted(set(terms)) == terms
        assert sorted(set(told)) == told


@pytest.fixture
def watch(shared: Cluster) -> Iterator[Watch]:
    made = Watch(shared)
    yield made
    made.process.kill()
    made.process.wait(PATIENCE_S)
    made.notes.unlink(missing_ok=True)


def leader(shared: Cluster) -> dict:
    return json.loads(shared.run("leader", "--json").stdout)


def follows_transfer(shared: Cluster, watch: Watch, target: str) -> bool:
    """Transfer leadership to `target`; return False if another node was elected since, as on a busy machine."""
    assert shared.run("leader", "--transfer", target).stdout.startswith(f"{target} leads term ")
    return watch.follows(shared)["leader"] == target


def test_watch_runs_command_for_each_new_leader(shared: Cluster, watch: Watch):
    first = watch.follows(shared)
    assert first["leader"] == shared.leader()
    for target in (name for name in ("n1", "n2", "n3") if name != first["leader"]):
        eventually("the command runs for it", lambda target=target: follows_transfer(shared, watch, target))
    for _ in range(2):
        shared.control_line("kill", "leader")
        watch.follows(shared)
    watch.process.send_signal(signal.SIGINT)
    assert watch.process.wait(PATIENCE_S) == 130
    watch.thread.join(PATIENCE_S)
    watch.check()
    assert all(line["endpoint"].endswith(f"/{line['leader']}.client") for line in watch.lines)


@pytest.mark.thorough
def test_watch_ignores_former_leader_after_pause(shared: Cluster, watch: Watch):
    first = watch.follows(shared)
    shared.control_line("pause", first["leader"])
    try:
        eventually("another one leads", lambda: watch.follows(shared)["leader"] != first["leader"])
    finally:
        shared.control_line("resume", first["leader"])
    shared.leader()
    watch.check()
    assert watch.noted().count((first["leader"], first["term"])) == 1


@pytest.mark.thorough
def test_transfer_to_stopped_node_is_refused(shared: Cluster):
    shared.leader()
    first = leader(shared)
    other = next(name for name in ("n1", "n2", "n3") if name != first["leader"])
    shared.control_line("stop", other)
    try:
        refused = shared.run("leader", "--transfer", other, "--timeout", "2", code=1)
        assert f"{first['leader']} " in refused.stderr
        # It may have told the other to stand before it knew that it is down; then it leads on in the next term.
        eventually("the same node leads", lambda: leader(shared)["leader"] == first["leader"])
    finally:
        shared.control_line("start", other)
        shared.leader()


def test_minority_has_no_leader(shared: Cluster):
    shared.leader()
    first = leader(shared)
    others = [name for name in ("n1", "n2", "n3") if name != first["leader"]]
    for name in others:
        shared.control_line("pause", name)
    try:
        eventually("no node leads", lambda: shared.run("leader", code=None).returncode == 1)
    finally:
        for name in others:
            shared.control_line("resume", name)
        shared.leader()
