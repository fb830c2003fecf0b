"""Machines with the mistakes that users make. A comment marks each line that a message must name."""

import json
import os
import time
from pathlib import Path

import msgspec

import zraft


def place(mark):
    """Return the place of the line with that comment, as messages have it."""
    lines = Path(__file__).read_text().splitlines()
    return f"mistaken.py, line {1 + next(at for at, line in enumerate(lines) if line.endswith(f'# {mark}'))}"


class Tags:
    """The command ``set`` leaves a state that JSON cannot hold, and any other cures that. A number takes so many seconds."""

    def __init__(self):
        self.state = {"count": 0}

    def apply(self, command, at):
        self.query(command)
        self.state = {"count": self.state["count"] + 1, "tags": {1} if command.startswith(b"set") else []}
        return b"%d" % self.state["count"]

    def query(self, query):
        if query == b"raise":
            secret = "a value of a variable"
            return self.state[secret[:1]]  # raises
        if query[:1].isdigit():
            time.sleep(float(query))  # sleeps
        return b"%d" % self.state["count"]

    def snapshot(self):
        yield json.dumps(self.state).encode()  # dumps

    def restore(self, chunks):
        self.state = json.loads(b"".join(chunks) or b'{"count": 0}')
        if self.state["count"] and os.environ.get("MISTAKEN_RESTORE"):
            msgspec.json.decode(b"{")  # decodes

    def describe(self, command):
        return f"tag {command[:9].decode()}"


class Mended(Tags):
    def snapshot(self):
        return json.dumps(self.state, default=list).encode()


class Waiting(Tags):
    async def query(self, query):  # waits
        return b""


class Streaming(Tags):
    async def snapshot(self):  # streams
        yield b""


class Unreadable(Tags):
    def restore(self, chunks):
        self.state = json.loads(chunks)  # loads


class Lazy(Tags):
    def restore(self, chunks):  # ignores
        pass


class Returning(Tags):
    given = None

    def snapshot(self):  # returns
        return self.given


class Counts(zraft.Replicated):  # counts
    total: int = 0

    @zraft.command
    def spoil(self) -> None:
        self.total = "many"

    @zraft.query
    def nap(self, seconds: float) -> None:
        time.sleep(seconds)
