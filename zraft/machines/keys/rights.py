"""Who may send what: one table for all kinds of request, and for the commands and queries of all machines.

The secret of the nodes is not looked up here: it may do everything. Anything that is not listed needs the role
``admin``.

A node checks a request, and the machine that it is for, when it arrives (`zraft.replica.requests.access`). The
key-value store checks each of its commands and queries when it carries that out (`zraft.machines.kv.confinement`). So
the rows of its commands decide what a log means, and can change only with a feature level.
"""

from typing import NamedTuple

from zraft.machines.catalog import commands as catalog
from zraft.machines.escort import commands as escort
from zraft.machines.history import commands as history
from zraft.machines.keys import commands as keys
from zraft.machines.keys.commands import ADMIN, JOIN, MONITOR, READ, WRITE, Key
from zraft.machines.kv import commands as kv
from zraft.wire import requests

_RANKS = {MONITOR: 1, READ: 2, WRITE: 3, ADMIN: 4}


class Rule(NamedTuple):
    """The permission that one kind of request, command or query needs."""

    role: str
    """The lowest role that may send it."""
    what: str
    """The action in words, for the text of a refusal."""
    with_prefix: bool = False
    """Whether a key with a prefix may send it too; the key is then confined to its prefix."""
    for_tokens: bool = False
    """Whether a join token may send it."""

    def refusal(self, key: Key) -> str:
        """Return why a key may not send it; empty if it may."""
        if key.role == JOIN:
            return "" if self.for_tokens else f"a token can only join, and cannot {self.what}"
        if _RANKS[key.role] < _RANKS[self.role]:
            return (
                f"the key {key.name} has the role {key.role}, and may not {self.what}; that needs the role {self.role}"
            )
        if key.prefix and not self.with_prefix:
            return f"the key {key.name} has a prefix, and may not {self.what}; that needs a key without one"
        return ""


UNLISTED = Rule(ADMIN, "send this")
"""The rule for anything that is not listed."""
WRITING = Rule(WRITE, "write", with_prefix=True)
READING = Rule(READ, "read values", with_prefix=True)
LOG = Rule(MONITOR, "read the log")
"""The rule for a `StatusRequest` that asks for log entries, which name keys of the store.

The values of arguments are shown only with `OWN_QUERIES`.
"""
SETTINGS = Rule(ADMIN, "read the settings")
"""The rule for the settings in a status. Other keys get the status without them."""
RENEWING = Rule(WRITE, "keep leases alive", with_prefix=True)
"""For a `KeepAlive` that renews."""

REQUESTS: dict[type, Rule] = {
    requests.Hello: Rule(MONITOR, "greet", with_prefix=True, for_tokens=True),
    requests.StatusRequest: Rule(MONITOR, "read the status", with_prefix=True),
    requests.MembersRequest: Rule(MONITOR, "list the members", with_prefix=True),
    requests.CountersRequest: Rule(MONITOR, "read counters", with_prefix=True),
    requests.RecentEvents: Rule(MONITOR, "read events"),
    requests.PastEvents: Rule(MONITOR, "read events"),
    requests.Queries: Rule(MONITOR, "read", with_prefix=True),  # One without queries only asks for a quorum.
    requests.OpenSession: WRITING,
    requests.CloseSession: WRITING,
    requests.Commands: WRITING,
    requests.TransferRequest: Rule(ADMIN, "transfer leadership"),
    requests.MembershipChange: Rule(ADMIN, "change the membership"),
    requests.JoinRequest: Rule(ADMIN, "join", for_tokens=True),  # An admin could make a token anyway.
    requests.DrainRequest: Rule(ADMIN, "drain members"),
    requests.HooksPause: Rule(ADMIN, "pause or resume hooks"),
    requests.HooksRestart: Rule(ADMIN, "start or restart the job"),
    requests.JobStopRequest: Rule(ADMIN, "stop or start the job"),
    requests.AssumeStopped: Rule(ADMIN, "stop or start the job"),
    requests.JobReload: Rule(ADMIN, "reload the job"),
    requests.CleanUp: Rule(ADMIN, "stop or start the job"),
    requests.QuorumEnds: Rule(ADMIN, "stop or start the job"),
    requests.JobStopQuery: Rule(ADMIN, "stop or start the job"),
    requests.BackupRequest: Rule(ADMIN, "save a backup"),
    requests.VerifyRequest: Rule(ADMIN, "compare the nodes"),
    requests.LinkFaults: Rule(ADMIN, "inject faults"),
}
EVENTS = REQUESTS[requests.RecentEvents]
"""For a connection to the events port."""

COMMANDS: dict[str, Rule] = {
    kv.MACHINE: WRITING,
    catalog.MACHINE: Rule(WRITE, "change the catalog"),
    escort.MACHINE: Rule(WRITE, "move the escort"),
    history.MACHINE: UNLISTED,
    keys.MACHINE: Rule(ADMIN, "create or revoke keys and tokens"),
}
"""The rule for the commands of each built-in machine."""
OWN_COMMANDS = Rule(WRITE, "send commands to other machines than the store")
"""The rule for the commands of users' machines."""

QUERIES: dict[str, Rule] = {
    kv.MACHINE: READING,
    kv.CHANGES: Rule(READ, "watch", with_prefix=True),
    kv.LEASE_TIMES: Rule(READ, "ask about leases", with_prefix=True),
    catalog.MACHINE: Rule(READ, "read the catalog"),
    escort.MACHINE: Rule(MONITOR, "read the escort"),
    history.MACHINE: Rule(MONITOR, "read the history"),
    keys.MACHINE: Rule(ADMIN, "list keys"),
}
"""The rule for the queries of each built-in machine."""
OWN_QUERIES = Rule(READ, "query other machines than the store")
"""The rule for the queries of users' machines."""

STORE: dict[type, Rule] = {
    kv.Get: READING,
    kv.List: READING,
    kv.Range: READING,
    kv.ListLeases: READING,
    kv.Put: WRITING,
    kv.Delete: WRITING,
    kv.CompareAndSet: WRITING,
    kv.Transaction: WRITING,
    kv.Grant: WRITING,
    kv.Revoke: WRITING,
    kv.Expiring: WRITING,
    kv.Increment: WRITING,
    kv.TimeLeft: WRITING,
    kv.Compact: Rule(ADMIN, "compact the history of the store"),
    kv.SetLimits: UNLISTED,  # The store takes these five only from the leader.
    kv.SetHistoryLimit: UNLISTED,
    kv.SetQuota: UNLISTED,
    kv.Sweep: UNLISTED,
    kv.Expire: UNLISTED,
}
"""The rules for the commands and queries of the key-value store.

Each other machine has one rule for all commands, and one for all queries.
"""
