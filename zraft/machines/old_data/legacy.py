"""The legacy codec: plain MessagePack, decoded by annotations. It is lossy, and must stay so, byte for byte.

Released clients speak it, logs hold requests in it, and all snapshots and digests below feature level 6 are in it.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Container, Iterator
from functools import partial
from typing import Any, get_origin

import msgspec

from zraft.machines.old_data.legacy_sharing import Links, Sharing
from zraft.machines.replicated.annotations import UNSTORABLE, Records, copy_defaults, without
from zraft.machines.replicated.codec.checked import ANSWER_VALUES_MAX, STATE_VALUES_MAX, UPGRADE
from zraft.machines.replicated.codec.convert import Converter, Misfit
from zraft.machines.replicated.codec.shapes import Shape, shape_of
from zraft.machines.replicated.codec.sharing import require_size
from zraft.machines.replicated.type_info import COLLECTIONS, fits_msgspec, plain_annotation
from zraft.machines.snapshot_marks import UNCOMPARED

LINKED = UNCOMPARED + b"\x92"
"""Begins a snapshot with shared objects: an array of two, their `Links` and the state."""
_encode = msgspec.msgpack.Encoder().encode
_decode_links = msgspec.msgpack.Decoder(tuple[Links, msgspec.Raw]).decode


def decoder(annotation: Any) -> Callable[[bytes | msgspec.Raw], Any]:
    """Return the function that decodes a value by its annotation."""
    if not fits_msgspec(annotation):
        return partial(_converted, shape_of(annotation))
    return msgspec.msgpack.Decoder(annotation, dec_hook=_collection).decode


def _converted(shape: Shape, data: bytes | msgspec.Raw) -> Any:
    """Decode a value whose annotation msgspec cannot decode.

    The class has gained a union or a newer type there, after the client or the snapshot was made.
    """
    try:
        return Converter(is_wire=True).convert(msgspec.msgpack.decode(data), shape, "$")
    except Misfit as error:
        raise msgspec.ValidationError(str(error)) from error


def _collection(annotation: Any, value: Any) -> Any:
    """Decode a container of `collections`, which a class may have gained since its client or its snapshot."""
    kind = get_origin(annotation) or annotation
    if kind not in COLLECTIONS:
        return value
    plain = decoder(plain_annotation(annotation))(_encode(value))
    if kind is defaultdict:
        return defaultdict(None, plain)
    return Counter(plain) if kind is Counter else kind(plain)


def _as_list(value: Any) -> list[Any]:
    if isinstance(value, deque):
        return list(value)
    raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")


encode = msgspec.msgpack.Encoder(enc_hook=_as_list).encode
"""Encodes requests and answers."""


def exception_contents(error: BaseException) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments and attributes of an exception."""
    return [sendable(each) for each in error.args], {name: sendable(value) for name, value in vars(error).items()}


def sendable(value: Any) -> Any:
    """Convert a value to plain types; return only its type's name if it cannot be encoded."""
    try:
        require_size("", value, ANSWER_VALUES_MAX, "")
        return msgspec.msgpack.decode(_encode(value))
    except UNSTORABLE:
        return f"<{type(value).__name__}>"


class Snapshots:
    """Writes and reads the snapshots of one class in the legacy codec."""

    def __init__(self, kind: type, records: Records) -> None:
        self._kind = kind
        self._records = records
        self._decoder = decoder(kind)

    def _decode(self, data: bytes | msgspec.Raw) -> Any:
        state = self._decoder(data)
        copy_defaults(state)
        return state

    def enabled(self, value: Any, left_out: Container[tuple[type, str]]) -> Any:
        """Return a value, for the encoder, without the fields in `left_out`, which are not enabled yet."""
        if not left_out:
            return value
        return without(value, self._records, lambda record, field, _: (record, field.name) in left_out)

    def restored(self, state: Any, left_out: Container[tuple[type, str]]) -> Any:
        """Return a state as another node would restore it; raise TypeError if it would not."""
        state = self.enabled(state, left_out)
        try:
            return self._decode(_encode(state))
        except UNSTORABLE as error:
            raise TypeError(f"{self._wrong_field(state)} holds what its hint does not allow: {error}") from None

    def _wrong_field(self, state: Any) -> str:
        """Return the name of the first field that does not fit its annotation; else that of the class."""
        for field in msgspec.structs.fields(state):
            try:
                if (value := getattr(state, field.name)) is not msgspec.UNSET:
                    decoder(field.type)(_encode(value))
            except UNSTORABLE:
                return f"{self._kind.__name__}.{field.name}"
        return self._kind.__name__

    def write(self, state: Any, left_out: Container[tuple[type, str]]) -> Iterator[bytes]:
        """Yield a snapshot in two parts: the links of shared objects, if any, which digests skip; then the state."""
        require_size(self._kind.__name__, state, STATE_VALUES_MAX, UPGRADE)
        # Encode the state as it would be restored. Restoring fills in the fields of `left_out`, so drop those again.
        data = _encode(self.enabled(self.restored(state, left_out), left_out))
        links = Sharing(self._records, left_out).find(state)
        # The links say which paths lead to one and the same object.
        yield LINKED + _encode(links) if links else b""
        yield data

    def read(self, data: bytes) -> Any:
        """Return the state in a snapshot. Fields that it lacks get their defaults."""
        if not data.startswith(LINKED):
            return self._decode(data)
        links, encoded = _decode_links(memoryview(data)[len(UNCOMPARED) :])
        state = self._decode(encoded)
        Sharing(self._records).restore(state, links)
        return state
