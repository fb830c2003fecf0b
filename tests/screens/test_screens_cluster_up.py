"""What ``zraft cluster up`` prints on a terminal."""

from contextlib import contextmanager

import pytest

from zraft import config
from zraft.client.transport.status import Elected
from zraft.cluster.launch import next_steps, starting_line
from zraft.hooks.running.echo import Leads, Printed, encode, text_of
from zraft.supervisor.output import BriefPrinter, Prefixer
from zraft.supervisor.status import electing_line, ready_text
from zraft.wire.event_types import HookEvent

NODES = ("n1", "n2", "n3", "n4", "n5")
NOON_MS = 12 * 3_600_000


@pytest.fixture
def settings(tmp_path):
    nodes = [f"{{id: {n}, peer: 'ipc://{n}p', client: 'ipc://{n}c', events: 'ipc://{n}e'}}" for n in NODES]
    file = tmp_path / "cluster.yaml"
    file.write_text(f"nodes: [{', '.join(nodes)}]")
    return config.load(file, env={})


@contextmanager
def started(settings, screen):
    """Yield the printer of a cluster that has elected n3, and has run the sample follower hook on each node."""
    with screen.open("w") as file:
        printer = BriefPrinter(file.fileno(), Prefixer(list(NODES), colour=False))
        printer.next_steps = next_steps("", is_detached=False)
        printer.plain(starting_line(settings))
        printer.progress(electing_line(settings))
        for node in NODES:
            run_sample(printer, node, "follower", 0, 400)
        elect(printer, "n3", 1)
        printer.ready(ready_text(settings, Elected("n3", 1, NODES), 1.2))
        run_sample(printer, "n3", "leader", 1, 1_250)
        yield printer
        printer.close(5)


def tell(printer, node, news):
    printer.line(node, encode(news).removesuffix("\n"))


def elect(printer, leader, term):
    for node in NODES:
        tell(printer, node, Leads(leader, term))


def run_sample(printer, node, event, term, after_ms):
    line = f"{event}: {node} leads zraft in term {term} (token {term}, reason election)"
    output = HookEvent(hook=f"{event}.sh", seq=1, event=event, term=term, state="output", line=line, is_bundled=True)
    if (text := text_of(output)) is not None:
        tell(printer, node, Printed(text, NOON_MS + after_ms))


def test_start(transcript, settings, tmp_path):
    screen = tmp_path / "screen"
    with started(settings, screen):
        pass
    transcript("cluster-up", "A new cluster with the sample hooks", "zraft cluster up --nodes 5", screen.read_text())


def test_failover(transcript, settings, tmp_path):
    screen = tmp_path / "screen"
    with started(settings, screen) as printer:
        printer.event("command: kill leader")
        printer.event("n3 is down (killed by command); restarting in 0.2 s")
        elect(printer, "n1", 2)
        run_sample(printer, "n1", "leader", 2, 9_310)
        printer.event("n3 is back")
    situation = "The leader is killed from another terminal"
    transcript("cluster-up-failover", situation, "zraft cluster up --nodes 5", screen.read_text())
