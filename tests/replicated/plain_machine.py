"""A machine with four methods, for the tests of clients and of watched queries."""

import json
from collections.abc import Iterable, Iterator

from zraft import Applied, InvalidRequest


class Board:
    """A command ``name=text`` sets a text, and the query ``name`` returns it; one that is ``bad`` is refused."""

    def __init__(self) -> None:
        self.texts: dict[str, str] = {}
        self.asked: list[bytes] = []
        """Not part of the state."""

    def apply(self, command: bytes, at: Applied) -> bytes:
        name, _, text = command.decode().partition("=")
        self.texts[name] = text
        return text.encode()

    def query(self, query: bytes) -> bytes:
        self.asked.append(query)
        if (text := self.texts.get(query.decode(), "")) == "bad":
            raise InvalidRequest("a bad text")
        return text.encode()

    def snapshot(self) -> Iterator[bytes]:
        return iter([json.dumps(self.texts).encode()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.texts = json.loads(b"".join(chunks) or b"{}")
