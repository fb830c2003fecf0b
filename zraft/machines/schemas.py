"""Compares the schemas of users' classes by the names in them. These names are replicated, and must never change.

A `Schema` describes a class as a set of short phrases, its *names*. One name stands for a part of the class, such as
``the command put``, ``the field count`` or ``Order.price``. Another adds a *kind* of value that a field or argument
accepts, or its default: ``the field count as int``. The part before `AS` is called the *owner* of that kind.
"""

import re

from zraft.raft.types import Schema, Schemas

EXACT = "the codec of zraft 0.11"
"""Old data: the name that stands for the exact codec, from feature level 6 on.

Until it is enabled, the `legacy` codec is used.
"""
GRAPHS = "the codec of zraft 0.12"
"""Old data: the name for graphs and the newer types in each schema from feature level 7 on; see `Rules.is_current`."""
URLS = "the codec as of zraft 0.13"
"""Old data: the name for pydantic's URLs and secrets, which a node with pydantic offers from feature level 8 on.

It contains `AS`, so `missing_from` never asks for it, and a leader of zraft 0.12 reports no change of the class.
"""
CHECKS = "the checks of arguments that a newer zraft has enabled"
"""The name that a leader enables together with any limits. No node offers it, and `missing_from` never asks for it.

zraft 0.21 does ask for it, and so refuses a log in which it would apply the calls that the limits have refused. For
that the name must have neither a dot nor `AS`.
"""
LIMITS_OF = "the limits of "
"""Begins the name that has a command's limits, after the command and `AS`. Enabling it replaces the previous limits."""
AS = " as "
"""In a `Schema`, joins the name of a field or argument and a kind of value that it takes."""
AS_ANYTHING = f"{AS}anything"
"""In a `Schema`, follows the name of a field or argument that has `Any` in its annotation."""
AS_KEPT = f"{AS}kept without an annotation"
"""In a `Schema`, follows a record class that keeps its class under `Any`. No node needs it in order to start."""
AS_DEFAULT = f"{AS}optional with"
"""In a `Schema`, joins the name of a field or argument and its default."""
AS_FIELDS = f"{AS_DEFAULT} the fields "
"""In a `Schema`, precedes a default with records. Fields at their default are omitted, so records may gain fields."""
AS_VARYING = f"{AS}optional, with another default each time"
"""In a `Schema`, follows a field or argument whose default differs from call to call, or from import to import."""
MASK = "**********"
"""Stands for a secret. In a `Schema`, a checksum follows."""

_WIDER = {"['\"].*": "str", r"-?\d+": "int", "True|False": "bool", "a tuple of .*": "list", r"\(.*": "dict"}
"""By a pattern for a narrow kind (a literal, a tuple of fixed length, a TypedDict): the kind that includes it."""


def wider_kind(kind: str) -> str:
    """Return the wider kind of value that includes `kind`, such as ``int`` for ``3``; empty if there is none."""
    return next((name for pattern, name in _WIDER.items() if re.fullmatch(pattern, kind)), "")


def is_partial(name: str) -> bool:
    """Return whether a name shows its default only in part: truncated, or with a masked secret."""
    return re.search(rf'\.\.\. \([0-9a-f]+\)$|"{re.escape(MASK)} [0-9a-f]+"', name) is not None


def missing_from(own: Schema, other: Schema) -> list[str]:
    """Return, in words, what `other` has and `own` lacks. A record class that was removed as a whole does not count."""
    if own == other:
        return []
    names = own.all_names
    records = {name.partition(".")[0] for name in names}

    def is_needed(name: str) -> bool:
        """Return whether a name that `own` lacks must be reported."""
        owner, separator, kind = name.partition(AS)
        if not separator:  # It names a whole part, such as a command or a field.
            return name != CHECKS
        if owner not in names:  # If a whole field is missing, it is reported without its kinds.
            return False
        if AS_DEFAULT not in name:  # If `own` has a wider kind, `narrowing` decides by the `annotations`.
            return not name.endswith(AS_VARYING) and not (other.annotations and _may_cover(own, owner, kind, other))
        if owner + AS_VARYING in names:  # The node itself checks whether its replay needs the old default.
            return False
        # A default with records is in `other` twice. Only the form in `extras` counts, which lets records gain fields.
        return name in other.extras or not any(each.startswith(owner + AS_FIELDS) for each in other.extras)

    missing = [name for name in other.names + other.details + other.extras if name not in names and is_needed(name)]
    version = [f"version {other.version}"] if own.version < other.version else []
    # The record class of each missing name, such as "Order" for "Order.price as int"; empty if it has none.
    record_names = [name.partition(AS)[0].rpartition(".")[0] for name in missing]
    return version + [name for name, owner in zip(missing, record_names, strict=True) if not owner or owner in records]


def _may_cover(own: Schema, owner: str, kind: str, other: Schema) -> bool:
    """Return whether the field or argument `owner` has a wider type in `own` that may include `kind` of `other`."""
    # A row is a type with fixed positions or keys, such as a tuple or a NamedTuple.
    has_new_row = any(
        each.startswith((f"{owner}{AS}(", f"{owner}{AS}a tuple of")) for each in own.all_names - other.all_names
    )
    return owner + AS_ANYTHING in own.all_names or (owner + AS + wider_kind(kind) in own.all_names and not has_new_row)


def lacks_any(offered: Schemas, required: Schemas) -> bool:
    """Return whether a node that has the `offered` schemas lacks a required state machine, or a part of one."""
    return any(name not in offered or missing_from(offered[name], each) for name, each in required.items())
