"""Observes the singletons of the name ``job``."""

from queue import SimpleQueue

from tests.support.awaiting import PATIENCE_S, eventually


class Events(SimpleQueue):
    def of(self, who):
        return {"on_start": lambda: self.put(f"{who} starts"), "on_stop": lambda: self.put(f"{who} stops")}

    def next(self, count):
        return [self.get(timeout=PATIENCE_S) for _ in range(count)]


def in_line(client, count):
    return eventually(f"{count} stand in line", lambda: len(found := client.locks("job")) == count and found)
