"""The feature level of the cluster: which changes of the replicated state all of its nodes know.

While a cluster is upgraded node by node, some nodes are of an older version. They would refuse a new command, or leave
out a new field, and their state would differ from that of the others. So the replicated state begins with level 0, and
each machine works as version 0.1.0 does. Once every member has reported that it knows a newer level, the leader raises
the level of the cluster by a command in the log. From there on, all nodes use the new features. There is no way back.

The level is checked where a command is applied, not where it is proposed: an older leader lets anything into the log.

The command is addressed to a machine that version 0.1.0 does not have, so a node of that version stops at it, and
reports the machine's name. For the same reason, a snapshot contains the level only above level 0. Later versions stop
at a level that they do not know.

=====  =======  ===========  ===========================================================================
level  version  data format  what begins with it
=====  =======  ===========  ===========================================================================
0      0.1.0    1
1      0.2.0    2            history, transactions and leases in the key-value store; `Membership.http`
2      0.3.0    3            limits for a transaction as a whole; any printable text as a topic's name
3      0.6.0    4            a quota; larger transactions; deferred commands; refusals with codes
4      0.8.0    5            keys of clients and tokens; owners of sessions and leases
5      0.9.0    6            users' machines are enabled; their failures have a code; str and None as results
6      0.11.0   7            exact codec and `migration` of classes; moves; users of leases; TTLs; increment
7      0.12.0   8            graphs and more types in classes; expired keys are missing for commands
8      0.13.0   9            drained members; URLs and secrets of pydantic in classes
9      0.17.0   10           the stop of the job
=====  =======  ===========  ===========================================================================

Data format 8 also adds the commit index and the generation file (`zraft.storage`). They need no level.

A log is replayed at the levels at which it was written. So the rules of each level stay, with the texts
of their refusals.

**Users' machines** are enabled in the same way, from level 5 on. Each member reports a `Schema` of each of its
machines: the version of the class, and the names of its commands and fields. The leader appends what all members have
to the command that sets the level. `user.versions` keeps what is enabled.
"""

from collections.abc import Iterable

import msgspec

from zraft.errors import ConfigError, StorageError
from zraft.raft.types import FEATURE_LEVEL, Schemas
from zraft.text import one_line

MACHINE = "requires-zraft-0.2"
"""The name under which the command is in the log, and the level in a snapshot."""

# The level at which each feature begins; see the table above.
WHOLE_TRANSACTIONS = 2
TOPIC_TEXTS = 2
QUOTA = 3
DEFERRING = 3
CODES = 3
KEYS = 4
OWN_MACHINES = 5
MOVES = 6
USERS = 6
DEADLINES = 6
EXACT_DEADLINES = 7
DRAINS = 8
STOPS = 9

MACHINES_FROM = {"zraft/keys": KEYS}
"""The level at which a newer machine begins. Below it, the machine is in no entry, snapshot or comparison of states."""
encode = msgspec.msgpack.Encoder(order="deterministic").encode
_decode = msgspec.msgpack.Decoder(int).decode
_decode_schemas = msgspec.msgpack.Decoder(Schemas).decode


def describe(command: bytes) -> str:
    """Describe a command on one line; never raises."""
    try:
        return f"enable the features that all nodes support (level {_decode(command)})"
    except msgspec.MsgspecError:
        return _describe_schemas(command)


def _describe_schemas(command: bytes) -> str:
    try:
        schemas = _decode_schemas(command)
    except msgspec.MsgspecError, UnicodeDecodeError:
        return f"not a feature level ({len(command)} B)"
    return one_line("enabled: " + ", ".join(f"version {each.version} of {name}" for name, each in schemas.items()))


def commands(level: int, schemas: Schemas) -> list[bytes]:
    """Return the commands of the entry that enables a level and users' machines; also their part of a snapshot."""
    return [encode(level), encode(schemas)] if schemas else [encode(level)]


def read_all(given: Iterable[bytes]) -> tuple[int, Schemas]:
    """Return the level and the schemas that `commands` has encoded; raises as `read` does."""
    first, *others = given
    level = read(first)
    try:
        schemas = _decode_schemas(others[0]) if others else {}
        return level, schemas
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StorageError(f"not the enabled schemas: {error}") from error


def read(command: bytes) -> int:
    """Return the level that a command or a snapshot asks for.

    Raises
    ------
    ConfigError
        This version does not know the level.
    StorageError
        It is no level.
    """
    try:
        level = _decode(command)
    except msgspec.MsgspecError as error:
        raise StorageError(f"not a feature level: {error}") from error
    if level > FEATURE_LEVEL:
        raise ConfigError(
            f"the cluster has feature level {level}, and this version of zraft knows up to {FEATURE_LEVEL};"
            " install the version that the other nodes run"
        )
    return level
