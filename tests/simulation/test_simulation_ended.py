"""A process that has ended does nothing, whenever the garbage collector closes its paused work."""

from zraft.simulation.cluster import Simulation
from zraft.simulation.node import CheckedNetwork
from zraft.simulation.plan import draw
from zraft.wire.requests import Outcome, Reply


def test_ended_process_sends_no_reply(monkeypatch):
    simulation, sent = Simulation(draw(0, nodes=1, faults=())), []
    node = simulation.nodes["n1"]
    node.start_after(0)
    assert simulation.run_until(lambda: node.process, 60_000)
    network = CheckedNetwork(process := node.process)
    monkeypatch.setattr(simulation.context.network, "send", lambda *what: sent.append(what))
    monkeypatch.setattr(process.checker, "check_reply", lambda *_: None)  # No client has asked.
    for process.ended in (False, True):
        network.reply(b"c1", Reply(1, Outcome.REFUSED))
    assert len(sent) == 1
