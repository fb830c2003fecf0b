"""The keys of ``zraft monitor`` that act: faults for the chosen node, and steady writes. The screen never waits."""

from threading import Event, Thread

from zraft.cluster import faults
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.monitor import drill
from zraft.monitor.model import Scene
from zraft.monitor.node_row import NodeRow

WRITE_KEY = "W"


class Controls:
    """Carries out faults on the cluster of `config`, while its supervisor runs on this host."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.answer = ""
        """What has become of the last key."""
        self._is_write_error = False
        """Whether `answer` reports a failed write, so that the next successful one clears it."""
        self._stop_writing: Event | None = None

    def close(self) -> None:
        """Stop writing."""
        if self._stop_writing is not None:
            self._stop_writing.set()
        self._stop_writing = None

    def line(self, scene: Scene, node: NodeRow | None) -> str:
        """Return the keys that act now; empty if the cluster permits no faults."""
        if not (own := faults.targets(self._config, is_supervised=scene.is_supervised)):
            return ""
        writing = f"{WRITE_KEY} {'keep' if self._stop_writing is None else 'stop'} writing"
        if node is None or node.name not in own:
            return f" {writing}  up/down: select a node to kill, stop, pause or isolate"
        keys = "  ".join(f"{each.key} {each.label}" for each in drill.offers(node, scene.groups, len(scene.nodes)))
        return f" {writing}  {node.name}: {keys}"

    def press(self, key: str, scene: Scene, node: NodeRow | None) -> None:
        """Handle a key, if it is on offer."""
        own = faults.targets(self._config, is_supervised=scene.is_supervised)
        if key == WRITE_KEY and self._stop_writing is not None:
            self.close()
        elif key == WRITE_KEY and own:
            self._stop_writing = Event()
            Thread(target=self._write, args=(self._stop_writing,), daemon=True).start()
        elif node is not None and node.name in own:
            for offer in (each for each in drill.offers(node, scene.groups, len(scene.nodes)) if each.key == key):
                self._show(f"{offer.label} {node.name} ...")
                Thread(target=self._harm, args=(offer.verb, node.name), daemon=True).start()

    def _harm(self, verb: str, node: str) -> None:
        try:
            self._show(faults.carry_out(faults.load(self._config.path), verb, node))
        except ZraftError as error:
            self._show(f"not done: {error}")

    def _write(self, stop: Event) -> None:
        from zraft.client.client import Client  # noqa: PLC0415 - the screen starts faster without it

        with Client(self._config) as client:
            while not stop.is_set():
                try:
                    faults.load(self._config.path)
                    client.kv.put(*drill.next_write(), ttl_s=drill.TTL_S)
                    if self._is_write_error:
                        self._show("")
                except ZraftError as error:
                    self._show(f"write: {error}", is_write_error=True)
                stop.wait(drill.WRITE_EVERY_S)

    def _show(self, answer: str, *, is_write_error: bool = False) -> None:
        self._is_write_error = is_write_error
        self.answer = answer
