"""Join tokens: all that a new node needs to join a cluster, encoded as one word.

The word is ``zraft1``, then msgpack and its CRC-32 in base32, then ``0``. Base32 has neither digit, so the word can be
found in any text. It has only letters and digits: a shell leaves it alone, and a double click selects it.
"""

import base64
import re
import time
import zlib
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from functools import partial
from typing import Annotated

import msgspec

from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.setbacks import Reason, Setback
from zraft.client.transport.topology import Topology
from zraft.config import Config, Limits
from zraft.config.endpoints import is_canonical, is_private
from zraft.config.validation import is_name
from zraft.errors import AccessDenied, ConfigError, InvalidRequest, KeyRefused, Unavailable
from zraft.keys import KEY_BYTES, KeyPair, Keyring, as_bytes, as_text, fingerprint, pair_of
from zraft.raft.types import Endpoints, NodeId
from zraft.system.clock import monotonic
from zraft.text import iso
from zraft.wire.decoding import lazy_decoder
from zraft.wire.requests import JoinRequest, Outcome, Welcome

LASTS_S = 3_600
"""The default lifetime of a join token."""
_START = "zraft1"
_END = "0"
_WORD = re.compile(f"{_START}([a-z2-7]+){_END}")
_FILLING = re.compile(r"[\s\\\0\u00ad\u200b-\u200d\u2060\ufeff]")
"""Matches the whitespace and invisible characters that terminals, shells and chats insert into a long word."""
_CRC_BYTES = 4
_PATIENCE_S = 1.0
_Key = Annotated[bytes, msgspec.Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]
_NEW_ONE = "make a new one on a host of the cluster: zraft token create"


class Token(msgspec.Struct, frozen=True, array_like=True):
    """The decoded content of a join token."""

    cluster: str
    """The name of the cluster."""
    cluster_id: Annotated[int, msgspec.Meta(ge=1)]
    key: _Key
    """The secret half of a key with the role ``join``."""
    cluster_keys: Annotated[tuple[_Key, ...], msgspec.Meta(min_length=1)]
    nodes: Annotated[dict[NodeId, str], msgspec.Meta(min_length=1)]
    """The client endpoints of the members when the token was created."""
    ends_s: Annotated[int, msgspec.Meta(ge=0, le=1 << 37)]
    """When the token expires, in seconds since 1970. Only for messages: the cluster enforces the expiry."""

    def __repr__(self) -> str:
        return f"Token({self.cluster!r}, ...)"

    @classmethod
    def of(
        cls, config: Config, pair: KeyPair, cluster_keys: Iterable[str], nodes: Mapping[NodeId, str], ends_ms: int
    ) -> Token:
        """Build the join token for a key pair that is registered in the cluster."""
        publics = tuple(map(as_bytes, cluster_keys))
        return cls(config.cluster.name, config.cluster_id, as_bytes(pair.secret), publics, {**nodes}, ends_ms // 1_000)

    @property
    def keyring(self) -> Keyring:
        """The keys with which a joining node connects to the cluster."""
        return Keyring(pair_of(as_text(self.key)), tuple(map(as_text, self.cluster_keys)), "the token")

    @property
    def name(self) -> str:
        """The token's name in ``zraft token list``."""
        return name_of(self.keyring.own.public)

    @property
    def word(self) -> str:
        """The token encoded as one word, for users to copy."""
        body = msgspec.msgpack.encode(self)
        letters = base64.b32encode(body + zlib.crc32(body).to_bytes(_CRC_BYTES)).decode().rstrip("=")
        return f"{_START}{letters.lower()}{_END}"


def name_of(public: str) -> str:
    """Return the name of the token with this public key."""
    return f"token-{fingerprint(public)}"


def looks_like_token(text: str) -> bool:
    """Return whether a text has the beginning of a token in it."""
    return _START in _FILLING.sub("", text).lower()


def read_token(text: str, source: str) -> Token:
    """Return the last token in a text, such as the output of ``zraft init``; raise `ConfigError` if there is none.

    `source` says where the text is from. No message shows the text, which may be most of a token.
    """
    for letters in reversed(_WORD.findall(_FILLING.sub("", text).lower())):
        with suppress(ValueError, msgspec.MsgspecError):
            return _decode(letters)
    if looks_like_token(text):
        raise ConfigError(
            f"{source}: the token is incomplete or changed; copy all of it, from {_START} to the last {_END}"
        )
    raise ConfigError(f"{source}: there is no token in it; zraft init and zraft token create print one: {_START}...")


def _decode(letters: str) -> Token:
    # Restore the padding that `Token.word` has removed.
    """Decode the base32 part of a token; raise ValueError or an error of msgspec if it is damaged."""
    data = base64.b32decode(letters.upper() + "=" * (-len(letters) % 8))
    body = data[:-_CRC_BYTES]
    crc = data[-_CRC_BYTES:]
    if zlib.crc32(body).to_bytes(_CRC_BYTES) != crc:
        raise ValueError("checksum")
    token = lazy_decoder(Token)(body)
    if not all(map(is_name, (token.cluster, *token.nodes))) or not all(map(is_canonical, token.nodes.values())):
        raise ValueError("names and endpoints")
    return token


def ask_to_join(token: Token, names: tuple[NodeId, ...], endpoints: Endpoints, timeout_s: float) -> Welcome:
    """Ask the cluster of a token to add a learner, under the first of `names` that is free; this may be repeated.

    Raises
    ------
    KeyRefused
        The token has expired or was revoked.
    InvalidRequest
        The cluster refuses the names or the endpoints.
    Unavailable
        No leader has answered.
    """
    topology = Topology(token.cluster_id, token.nodes, Limits(), name=token.cluster, keyring=token.keyring)
    request = partial(JoinRequest, names=names, endpoints=endpoints)
    with closing(LeaderClient(topology, _PATIENCE_S)) as leader:
        try:
            reply = leader.ask(request, monotonic() + timeout_s, changes=False)
        except AccessDenied as error:
            raise KeyRefused(_why_refused(token)) from error
        except Unavailable as error:
            raise Unavailable(_why_unanswered(token, leader.reasons, timeout_s)) from error
    if reply.outcome != Outcome.DONE:
        raise InvalidRequest(reply.message)
    return read_result(reply, Welcome)


def _why_refused(token: Token) -> str:
    if token.ends_s <= time.time():
        return f"the token has expired at {iso(token.ends_s * 1_000)}; {_NEW_ONE}"
    return (
        f"{token.cluster} refuses the token: it was revoked, "
        f"or the cluster or its secret was replaced since; {_NEW_ONE}"
    )


def _why_unanswered(token: Token, reasons: Mapping[NodeId, Reason], timeout_s: float) -> str:
    """Return the error message if no leader has answered. `reasons` says why each node has not served the request."""
    places = {node: f"{node} at {at}" for node, at in token.nodes.items()}
    said = ", ".join(f"{places.get(node, node)}: {reason}" for node, reason in reasons.items())
    fix = f"check zraft status there and the firewall, then repeat this command; if these nodes are gone, {_NEW_ONE}"
    if all(map(is_private, token.nodes.values())) and {*reasons.values()} == {Reason(Setback.NOT_CONNECTED)}:
        fix = f"these are loopback addresses, so only nodes on the host of the cluster can join; {fix}"
    return f"no leader of {token.cluster} has let this node in within {timeout_s:g} s ({said}); {fix}"
