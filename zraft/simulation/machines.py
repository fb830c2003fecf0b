"""The state machines of a simulated cluster: the key-value store, append-only lists, and optionally a user's own.

A user's machine is named by its class, as with ``zraft cluster up --machine``. The calls of a `Replicated` class are
drawn from its annotations, see `own.calls`. Clients use any other class through two optional methods. Each takes a
seeded random generator, and must not use any other randomness:

``simulated_commands(random) -> list[bytes]``
    Return the commands of one batch.
``simulated_queries(random) -> list[bytes]``
    Return the queries of one request.

Without the first, commands are random bytes. Most machines refuse them, with `InvalidRequest` or another exception.
Without the second, clients send no queries.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from hashlib import blake2b
from random import Random

import msgspec

from zraft.config.machine_list import Choice
from zraft.errors import ConfigError, InvalidRequest
from zraft.machines.kv import commands as kv
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied, StateMachine
from zraft.machines.registry import create_machine
from zraft.machines.user.import_path import look_in

LISTS_MACHINE = "tokens"
"""Name of the machine with the append-only lists."""
USER_MACHINE = "own"
"""Name of the user's machine."""
EMPTY_DIGEST = bytes(8)
"""The digest of an empty list."""
_COMMANDS_MAX = 4
_BYTES_MAX = 40
HISTORY_BYTES_MAX = 60_000
"""The size of the store's history. It is small enough that the store forgets changes in most simulations."""
Requests = Callable[[Random], list[bytes]]
"""Returns the commands of a batch, or the queries of a request."""


def create_machines(path: str = "") -> dict[str, StateMachine]:
    """Return new, empty machines by name.

    `path` is ``pkg.mod:Class`` of the user's machine; empty for none.

    Raises
    ------
    ConfigError
        The class does not exist, or is not a state machine.
    """
    machines: dict[str, StateMachine] = {
        kv.MACHINE: KeyValueStore(history_bytes_max=HISTORY_BYTES_MAX),
        LISTS_MACHINE: AppendOnlyLists(),
    }
    if path:
        machines[USER_MACHINE] = create_own_machine(path)
    return machines


def create_own_machine(path: str) -> StateMachine:
    """Return a new machine of the class that ``--machine`` names; raises as `create_machines` does."""
    return create_machine(_find_class(path))


@cache
def _find_class(path: str) -> str:
    """Make a class importable that may be in the current directory, and return it as ``pkg.mod:Class``."""
    choice = Choice.of([path])
    look_in(choice.directories, choice.machines.values())
    return next(iter(choice.machines.values()))


def request_methods(machine: StateMachine) -> tuple[Requests, Requests | None]:
    """Return functions that give commands and queries for a user's machine; None if it takes no queries.

    Both raise `ConfigError` if the machine's own method returns something else than a list of bytes.
    """
    commands = _checked(machine, "simulated_commands") or _random_commands
    return commands, _checked(machine, "simulated_queries")


def _checked(machine: StateMachine, name: str) -> Requests | None:
    """Return the machine's method `name`, wrapped so that its result is validated; None if it has no such method."""
    method = getattr(machine, name, None)
    if method is None:
        return None

    def requests(random: Random) -> list[bytes]:
        given = method(random)
        if not isinstance(given, list) or not given or not all(isinstance(each, bytes) for each in given):
            raise ConfigError(
                f"{type(machine).__name__}.{name}() returned {given!r:.80}; "
                "it must return a list of bytes, with at least one item"
            )
        return given

    return requests


def _random_commands(random: Random) -> list[bytes]:
    return [random.randbytes(random.randrange(_BYTES_MAX)) for _ in range(random.randint(1, _COMMANDS_MAX))]


class Append(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Command: append a token to a list. The answer is an `End`."""

    key: bytes
    token: bytes


class Measure(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Query: return the `End` of a list."""

    key: bytes


class End(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies the whole content of a list."""

    length: int
    digest: bytes


encode = msgspec.msgpack.Encoder().encode
decode_append = msgspec.msgpack.Decoder(Append).decode
decode_measure = msgspec.msgpack.Decoder(Measure).decode
decode_end = msgspec.msgpack.Decoder(End).decode
_decode_list = msgspec.msgpack.Decoder(tuple[bytes, list[bytes]]).decode


def extend_digest(digest: bytes, token: bytes) -> bytes:
    """Return the digest of a list after `token` was appended; `digest` is that of the list before."""
    return blake2b(digest + token, digest_size=8).digest()


class AppendOnlyLists:
    """A state machine made for checking: lists to which clients append, each token once.

    Every answer contains the length of the list and a digest of its content. So a token that was appended twice, lost
    or moved is visible in each later answer.

    Attributes
    ----------
    lists : dict
        The tokens of each key, in order.
    """

    def __init__(self) -> None:
        self.lists: dict[bytes, list[bytes]] = {}
        self._ends: dict[bytes, End] = {}

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out an `Append`."""
        try:
            append = decode_append(command)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a command for append-only lists") from error
        return encode(self._append(append.key, append.token))

    def _append(self, key: bytes, token: bytes) -> End:
        before = self._ends.get(key, End(0, EMPTY_DIGEST))
        end = self._ends[key] = End(before.length + 1, extend_digest(before.digest, token))
        self.lists.setdefault(key, []).append(token)
        return end

    def query(self, query: bytes) -> bytes:
        """Answer a `Measure`."""
        try:
            measure = decode_measure(query)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a query for append-only lists") from error
        return encode(self._ends.get(measure.key, End(0, EMPTY_DIGEST)))

    def snapshot(self) -> Iterator[bytes]:
        """Return one chunk per list, in the order in which the lists were created."""
        return iter([encode((key, tokens)) for key, tokens in self.lists.items()])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace all lists."""
        found = [_decode_list(chunk) for chunk in chunks]
        self.lists = {}
        self._ends = {}
        for key, tokens in found:
            for token in tokens:
                self._append(key, token)
