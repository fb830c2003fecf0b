"""Fake nodes with a machine with four methods. They answer as nodes of 0.8.0 do."""

from tests.client.fake_cluster import FakeCluster
from tests.replicated.plain_machine import Board
from zraft.machines.state import Machines


def started() -> FakeCluster:
    made = FakeCluster()
    made.machines = Machines({"board": Board()})
    made.start()
    return made
