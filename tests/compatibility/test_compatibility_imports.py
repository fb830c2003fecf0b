"""Classes in which this version finds more, or less, than the last release: their rolling upgrade, and the way back."""

import subprocess
import sys

import pytest

from tests.compatibility.released_versions import LATEST, NEW, ROOT, old_cluster
from tests.support.awaiting import eventually
from zraft import Client, Replicated, command, query

NODES = ("n1", "n2", "n3")
MACHINE = """
import dataclasses, datetime, time, typing, zraft
{head}
class Own(zraft.Replicated):
    items: list[{item}] = []
    @zraft.command
    def add(self) -> None:
        self.items.append({made})
    @zraft.query
    def classes(self) -> str:
        return " ".join(type(each).__name__ for each in self.items)
"""
BRANCH = """
@dataclasses.dataclass
class Branch:
    opens: list[datetime.time] = dataclasses.field(default_factory=lambda: [datetime.time(9)])
"""
RECORD = "import dataclasses, uuid\n@dataclasses.dataclass\nclass {}:\n    mark: object = {}\n"
MODULES = {
    # A default that varies, behind the lazy import of a helper. It is used, but not stored, so the nodes agree.
    "hidden": MACHINE.format(head="import helper\nfrom notes import Note", item="Note", made="helper.make()"),
    "helper": "lazy from notes import Note\ndef make():\n    return Note(Note().mark.version)",
    "notes": RECORD.format("Note", "dataclasses.field(default_factory=uuid.uuid4)"),
    # A record under Any, which the module does not import by its name.
    "untyped": MACHINE.format(head="import orders", item="typing.Any", made="orders.Order()"),
    "orders": RECORD.format("Order", 1),
    # A subclass behind a lazy import.
    "subclass": MACHINE.format(
        head="from kinds import Kind\nlazy import kinds.rush", item="Kind", made="kinds.rush.Rush()"
    ),
    "kinds/__init__": RECORD.format("Kind", 1),
    "kinds/rush": "import kinds\nclass Rush(kinds.Kind): ...",
    # A constant default that the last release takes for a clock.
    "constant": MACHINE.format(head=BRANCH, item="Branch", made="Branch(**{})"),
}
STORED = {"hidden": "Note", "untyped": "Order", "subclass": "Rush", "constant": "Branch"}
"""By machine, the class that its command stores."""


class Calls(Replicated):
    """The methods of each machine, for the client."""

    @command
    def add(self) -> None: ...

    @query
    def classes(self) -> str: ...


class Nodes:
    """Runs each node with the code of a version of its own, and counts the commands."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.config = cluster.directory / "cluster.yaml"
        self.processes = {}
        self.added = 0
        (cluster.directory / "kinds").mkdir()
        for name, source in MODULES.items():
            (cluster.directory / f"{name}.py").write_text(source)
        cluster.environment |= {
            "ZRAFT_MACHINES": str({name: f"{name}:Own" for name in STORED}),
            "ZRAFT_STORAGE_SNAPSHOT_BYTES": "65536",
        }

    def start(self, node, code):
        with (self.cluster.place / f"{node}.out").open("w") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "zraft", "node", "run", "--id", node, "--config", str(self.config)],
                cwd=self.cluster.place,
                env=self.cluster.environment | {"PYTHONPATH": str(code)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self.processes[node] = self.cluster.adopt(process)
        self.cluster.pids.add(process.pid)

    def stop(self, node):
        self.processes[node].terminate()
        assert self.processes[node].wait(30) == 0

    def status(self, node):
        with Client(self.config, timeout_s=30) as client:
            return client.status().get(node)

    def lead(self, node):
        eventually(f"{node} follows", lambda: getattr(self.status(node), "leader", None), 60)
        self.cluster.run("leader", "--transfer", node, **NEW)

    def restart(self, node, code):
        self.stop(node)
        self.start(node, code)
        self.lead(node)

    def call(self, machine, method):
        with Client(self.config, timeout_s=30) as client:
            return getattr(client.machine(Calls, name=machine), method)()

    def add_and_check(self):
        self.added += 1
        for machine, stored in STORED.items():
            self.call(machine, "add")
            assert self.call(machine, "classes").split() == [stored] * self.added

    def take_snapshots(self):
        """Write until each node has a snapshot with all commands so far."""
        with Client(self.config, timeout_s=30) as client:
            index = max(each.commit_index for each in client.status().values())

            def is_done():
                client.kv.put("filler", bytes(30_000))
                return all(each and each.first_index > index for each in client.status().values())

            eventually("all nodes have a snapshot", is_done, 90)

    def edit(self, module, old, new):
        file = self.cluster.directory / f"{module}.py"
        file.write_text(file.read_text().replace(old, new))


@pytest.mark.processes
@pytest.mark.timeout(400)
def test_classes_are_upgraded_node_by_node_and_go_back_with_the_fixes_of_the_manual():
    with old_cluster("zi", LATEST) as (cluster, old):
        cluster.run("cluster", "down")
        nodes = Nodes(cluster)
        for node in NODES:
            nodes.start(node, old)
        nodes.lead("n3")
        nodes.add_and_check()
        # Until the last node is upgraded, each can go back as it is.
        for node, code in ("n1", ROOT), ("n1", old), ("n1", ROOT), ("n2", ROOT), ("n3", ROOT):
            nodes.restart(node, code)
            nodes.add_and_check()
        nodes.take_snapshots()
        nodes.restart("n1", ROOT)
        nodes.add_and_check()
        assert cluster.run("verify", **NEW).stdout.startswith("all 3 nodes agree")
        varying = [text for text in nodes.status("n1").warnings if "varies" in text]
        assert len(varying) == 1 and "Note.mark" in varying[0]

        nodes.stop("n1")
        nodes.start("n1", old)
        assert nodes.processes["n1"].wait(60) == 2
        assert "it lacks the subclass Rush" in (cluster.place / "n1.out").read_text()
        nodes.edit("subclass", "lazy import", "import")
        nodes.start("n1", old)
        nodes.lead("n1")
        assert "dict" in nodes.call("untyped", "classes")
        nodes.edit("untyped", "import orders", 'import orders\nglobals()["orders.Order"] = orders.Order')
        for node in NODES:
            nodes.restart(node, old)
            nodes.add_and_check()
        assert cluster.run("verify", **NEW).stdout.startswith("all 3 nodes agree")
        for node in NODES:
            nodes.stop(node)
