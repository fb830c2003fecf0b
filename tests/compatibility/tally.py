"""A user's class with four methods, as all versions of zraft take it. Tests copy this file to where nodes find it."""

import json


class Tally:
    """Counts how often each word was sent."""

    def __init__(self):
        self.counts = {}

    def apply(self, command, at):
        word = command.decode()
        self.counts[word] = self.counts.get(word, 0) + 1
        if word == "raise":
            raise KeyError(word)
        return b"%d" % self.counts[word]

    def query(self, query):
        return json.dumps(self.counts).encode()

    def snapshot(self):
        return iter([json.dumps(item).encode() for item in self.counts.items()])

    def restore(self, chunks):
        self.counts = dict(map(json.loads, chunks))
