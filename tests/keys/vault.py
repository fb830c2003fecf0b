"""Machines whose commands have secrets, and which show them in every way they can."""

import time
from collections.abc import Iterable

import zraft
from zraft.machines.machine import Applied


class Vault(zraft.Replicated):
    last: tuple[str, str] = ("", "")

    @zraft.command
    def store(self, name: str, password: str) -> None:
        self.last = name, password

    @zraft.command
    def fail(self, password: str) -> None:
        raise KeyError(password)

    @zraft.query
    def check(self, password: str, seconds: float) -> None:
        time.sleep(seconds)


class Plain:
    """Cannot write its snapshot after a command."""

    last = b""

    def apply(self, command: bytes, at: Applied) -> bytes:
        self.last = command
        return b""

    def query(self, query: bytes) -> bytes:
        return b""

    def describe(self, command: bytes) -> str:
        return command.decode()

    def snapshot(self) -> bytes:
        if self.last:
            raise ValueError(self.last)
        return b""

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.last = b"".join(chunks)
