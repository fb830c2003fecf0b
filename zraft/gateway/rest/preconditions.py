"""``If-Match`` and ``If-None-Match`` for a key, as RFC 9110 defines them in section 13.

The tag of a key is its mod revision.
"""

import re
from typing import NamedTuple

from starlette.datastructures import Headers

from zraft.client.transactions import Compare, Nested, Step
from zraft.errors import InvalidRequest

TAGS_MAX = 50
"""How many tags each header may list; both lists must fit into one transaction."""
_TAG = re.compile(r'(W/)?"([\x21\x23-\x7e\x80-\xff]*)"')
_LIST = re.compile(rf"[ \t,]*+(?:{_TAG.pattern}[ \t]*+(?:,[ \t,]*+|\Z))*+")
_REVISION = re.compile(r"[1-9][0-9]{0,17}")


def tag_of(revision: int) -> str:
    """Return the ``ETag`` of a key with this mod revision."""
    return f'"{revision}"'


class Tags(NamedTuple):
    """The entity tags in one of the two headers."""

    revisions: frozenset[int] | None
    """None for ``*``, which is any revision."""

    def match(self, revision: int) -> bool:
        """Return whether the tags match a key with this mod revision, which is 0 if there is no such key."""
        return revision > 0 if self.revisions is None else revision in self.revisions

    def mismatch(self, key: bytes) -> list[Compare]:
        """Return conditions that all hold exactly if the tags do not match the key."""
        if self.revisions is None:
            return [Compare(key, "mod_revision", "=", 0)]
        return [Compare(key, "mod_revision", "!=", revision) for revision in sorted(self.revisions)]


class Preconditions(NamedTuple):
    """The conditions of a request; None for a header that it does not have."""

    if_match: Tags | None
    if_none_match: Tags | None

    @classmethod
    def of(cls, headers: Headers) -> Preconditions:
        """Read the headers; raise `InvalidRequest` if one is malformed."""
        return cls(_read(headers, "If-Match", takes_weak=False), _read(headers, "If-None-Match", takes_weak=True))

    def failing(self, revision: int) -> str | None:
        """Return the first header that does not hold for a key with this mod revision; None if all hold."""
        if self.if_match is not None and not self.if_match.match(revision):
            return "If-Match"
        if self.if_none_match is not None and self.if_none_match.match(revision):
            return "If-None-Match"
        return None

    def guard(self, key: bytes, step: Step) -> Step:
        """Return a step of a transaction that does `step` exactly if no header is `failing`."""
        # A transaction can only test that all of its conditions hold, so both headers test for a mismatch.
        # If-None-Match then does the step, and If-Match does it otherwise.
        if self.if_none_match is not None:
            step = Nested(self.if_none_match.mismatch(key), then=[step])
        if self.if_match is not None:
            step = Nested(self.if_match.mismatch(key), otherwise=[step])
        return step


def _read(headers: Headers, name: str, *, takes_weak: bool) -> Tags | None:
    """Return the tags in all lines of a header, without those that no key can have."""
    lines = headers.getlist(name)
    if not lines:
        return None
    text = ",".join(lines).strip(" \t")
    if text == "*":
        return Tags(None)
    if not _LIST.fullmatch(text):
        raise InvalidRequest(f'{name} must be *, or tags in double quotes as ETag has them, such as "7" or "7", "9"')
    tags = _TAG.findall(text)
    if len(tags) > TAGS_MAX:
        raise InvalidRequest(f"{name} has {len(tags):,} tags; the limit is {TAGS_MAX}")
    return Tags(frozenset(int(tag) for weak, tag in tags if (takes_weak or not weak) and _REVISION.fullmatch(tag)))
