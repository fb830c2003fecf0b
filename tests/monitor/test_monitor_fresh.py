"""``zraft monitor`` goes on with the cluster that takes the place of another one: ``zraft cluster up --fresh``."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cli.command_process import Process
from tests.client.publishing_node import FakeNode
from tests.support.node_sockets import starting
from zraft import config

pytestmark = pytest.mark.processes


@pytest.fixture
def monitor(cluster_file: Path) -> Iterator[Callable[..., Process]]:
    running: list[Process] = []

    def monitor(*arguments: str, terminal: tuple[int, int] | None = None) -> Process:
        running.append(Process("--config", str(cluster_file), *arguments, terminal=terminal))
        return running[-1]

    yield monitor
    for process in running:
        process.close()


@pytest.mark.parametrize("terminal", [None, (80, 24)])
def test_monitor_goes_on_with_the_new_cluster(cluster_file, watched, monitor, terminal):
    process = monitor(terminal=terminal)
    with starting(FakeNode, watched) as start:
        start("n1").leads(3)
        process.until(lambda text: "term 3" in text, "the old cluster")
    draft = cluster_file.with_name("draft")
    draft.write_text(cluster_file.read_text().replace("{name: watched}", '{name: watched, id: "00000000000000fe"}'))
    draft.replace(cluster_file)
    other = config.load(cluster_file, env={})
    assert other.cluster_id != watched.cluster_id
    with starting(FakeNode, other) as start:
        start("n1").leads(1)
        process.until(lambda text: "term 1" in text, "the new cluster")
    assert process.end() == (0, "")
