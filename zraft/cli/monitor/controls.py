"""The keys of ``zraft monitor`` that act on the cluster: they inject faults, or start and stop a stream of writes.

Each action runs in a thread, so that the screen never waits for it.

A `Scene` is the state of the cluster that the screen shows; its `groups` are the sides of an injected partition.
`drill` says which keys apply to a node in that state, as *offers*, and supplies the demo writes.
"""

from threading import Event, Thread

from zraft.cluster import faults
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.monitor import drill
from zraft.monitor.model import Scene
from zraft.monitor.node_row import NodeRow
lazy from zraft.client.client import Client

WRITE_KEY = "W"


class Controls:
    """Carries out faults on the cluster of `config`, while its supervisor runs on this host."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.answer = ""
        """The result of the last action, for the screen."""
        self._is_write_error = False
        """Whether `answer` reports a failed write, so that the next successful one clears it."""
        self._stop_writing: Event | None = None
        """The event that stops the writing thread; None while there is no such thread."""

    def close(self) -> None:
        """Stop writing."""
        if self._stop_writing is not None:
            self._stop_writing.set()
        self._stop_writing = None

    def line(self, scene: Scene, node: NodeRow | None) -> str:
        """Return the line that lists the keys for the selected `node`; empty if the cluster permits no faults."""
        if not (targets := faults.targets(self._config, is_supervised=scene.is_supervised)):
            return ""
        action = "write demo keys" if self._stop_writing is None else "stop writing"
        writing = f"{WRITE_KEY} {action}"
        if node is None or not drill.is_target(node, targets):
            return f" {writing}  up/down: select a node to kill, stop, pause or isolate"
        keys = "  ".join(f"{each.key} {each.label}" for each in drill.offers(node, scene.groups, len(scene.nodes)))
        return f" {writing}  {node.name}: {keys}"

    def press(self, key: str, scene: Scene, node: NodeRow | None) -> None:
        """Carry out the action of a key, if `line` offers it."""
        targets = faults.targets(self._config, is_supervised=scene.is_supervised)
        if key == WRITE_KEY and self._stop_writing is not None:
            self.close()
        elif key == WRITE_KEY and targets:
            self._stop_writing = Event()
            Thread(target=self._write, args=(self._stop_writing,), daemon=True).start()
        elif node is not None and drill.is_target(node, targets):
            for offer in (each for each in drill.offers(node, scene.groups, len(scene.nodes)) if each.key == key):
                self._show(f"{offer.label} {node.name} ...")
                Thread(target=self._inject_fault, args=(offer.verb, node.name), daemon=True).start()

    def _inject_fault(self, verb: str, node: str) -> None:
        try:
            self._show(faults.carry_out(faults.load(self._config.path), verb, node))
        except ZraftError as error:
            self._show(f"not done: {error}")

    def _write(self, stop: Event) -> None:
        """Write demo keys until `stop` is set."""
        with Client(self._config) as client:
            while not stop.is_set():
                try:
                    faults.load(self._config.path)  # Raises if the file has disabled faults in the meantime.
                    client.kv.put(*drill.next_write(), ttl_s=drill.TTL_S)
                    if self._is_write_error:
                        self._show("")
                except ZraftError as error:
                    self._show(f"write: {error}", is_write_error=True)
                stop.wait(drill.WRITE_EVERY_S)

    def _show(self, answer: str, *, is_write_error: bool = False) -> None:
        self._is_write_error = is_write_error
        self.answer = answer
