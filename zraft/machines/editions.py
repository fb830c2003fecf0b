"""The users' machines of a node: what their classes can do, and what of that is in force; see `featurelevel`.

A machine that is not in force gets no commands, observes nothing, and is in no snapshot. What is in force stays so, since the log
and the snapshots may need it. A node that lacks any of it does not go on.
"""

from collections.abc import Iterable, Mapping

import msgspec

from zraft.errors import UnfitMachine
from zraft.machines import featurelevel
from zraft.machines.chunks import restore
from zraft.machines.failures import refusal_answer
from zraft.machines.machine import Observer, StateMachine, not_in_force
from zraft.machines.registry import DESCRIBERS
from zraft.machines.replicated.adapter import Adapter
from zraft.raft.types import AS, Edition, Editions, Entry, EntryKind
from zraft.text import one_line
from zraft.wire.requests import Batch, BatchHead, MachineView

THE_MACHINE = "the machine"
"""Stands for a machine as a whole, where the names of an edition stand for its parts."""
WAITS = refusal_answer(not_in_force(THE_MACHINE))
"""The answer to any call of a machine that is not in force."""
NAMES_SHOWN_MAX = 4
_AFRESH = "If the data may go, start without it, as with zraft cluster up --fresh and your --machine"


_decode_head = msgspec.msgpack.Decoder(BatchHead).decode
_decode_batch = msgspec.msgpack.Decoder(Batch).decode


def edition_of(machine: StateMachine) -> Edition:
    """Return the edition of a user's machine. In a class with four methods, `version` may also mean something else."""
    if isinstance(machine, Adapter):
        return machine.edition
    version = getattr(type(machine), "version", 1)
    return Edition(version if type(version) is int and 1 <= version < 1 << 63 else 1)


def common(editions: Iterable[Edition]) -> Edition:
    """Return what all of some editions have."""
    versions, names = zip(*((each.version, set(each.names)) for each in editions), strict=True)
    return Edition(min(versions), tuple(sorted(set.intersection(*names))))


def merged(known: Editions, more: Editions) -> Editions:
    """Return what either has."""
    both = {name: (known.get(name, each), each) for name, each in more.items()}
    return known | {
        name: Edition(max(old.version, new.version), tuple(sorted({*old.names, *new.names})))
        for name, (old, new) in both.items()
    }


def listed(names: list[str]) -> str:
    """Return some of the names of an edition, for people."""
    more = f" and {len(names) - NAMES_SHOWN_MAX} more" if len(names) > NAMES_SHOWN_MAX else ""
    return one_line(", ".join(names[:NAMES_SHOWN_MAX])).replace(f"{AS}optional with", " with") + more


def not_mounted(name: str, holder: str) -> UnfitMachine:
    """Return the error of a node that lacks a machine; `holder` says what needs it."""
    return UnfitMachine(
        f"{holder} the machine {name!r}, which this node does not have; mount it here as on the other nodes "
        f"(machines, in the configuration, or zraft cluster up --machine). {_AFRESH}"
    )


class OwnMachines:
    """The users' machines among all machines of a node."""

    def __init__(self, machines: Mapping[str, StateMachine]) -> None:
        self._mounted = set(machines)
        self._machines = {name: each for name, each in sorted(machines.items()) if name not in DESCRIBERS}
        self.offered: Editions = {name: edition_of(each) for name, each in self._machines.items()}
        """What their classes can do on this node."""
        self.in_force: Editions = {}
        """Part of the replicated state. It is replaced, and never changed."""
        self.ungated = frozenset(name for name, each in self._machines.items() if not isinstance(each, Adapter))
        """Those that work below `featurelevel.OWN_MACHINES` too, as in older versions. So they may have data by then."""

    def version(self, name: str) -> int:
        """Return the version in force of a machine."""
        edition = self.in_force.get(name)
        return 1 if edition is None else edition.version

    def waits(self, name: str, level: int) -> bool:
        """Return whether this is the name of a user's machine that is not in force at a level, or of no machine here."""
        if name in self.in_force or (name in self._mounted and name not in self.offered):
            return False
        return level >= featurelevel.OWN_MACHINES or name not in self.ungated

    def views(self) -> dict[str, MachineView]:
        """Return the machines for the status of the node."""
        return {
            name: MachineView(each.version, self.version(name) if name in self.in_force else None)
            for name, each in self.offered.items()
        }

    def add(self, editions: Editions, before: int, level: int) -> None:
        """Bring more into force, with an entry that raises the feature level from `before`; raises as `require` does."""
        self.replace(merged(self.in_force, editions))
        if before < featurelevel.OWN_MACHINES <= level:
            self.forget_observations()

    def replace(self, editions: Editions) -> None:
        """Have exactly these editions in force; raises as `require` does."""
        self.require(editions)
        before, self.in_force = self.in_force, editions
        for name, edition in editions.items():
            if isinstance(machine := self._machines[name], Adapter) and edition != before.get(name):
                machine.follow(edition)

    def forget_observations(self) -> None:
        """Empty the machines that are not in force. One that was mounted later has observed the log on its own."""
        for name, machine in self._machines.items():
            if name not in self.in_force and isinstance(machine, Observer):
                restore(name, machine, ())

    def require(self, editions: Editions) -> None:
        """Raise `UnfitMachine`, with the cure, unless this node can run these editions."""
        for name, edition in editions.items():
            if name not in self._machines:
                raise not_mounted(name, "the cluster uses")
            machine, own = self._machines[name], self.offered[name]
            if own.version < edition.version:
                raise UnfitMachine(
                    f"the class of the machine {name} is too old: it has version {own.version}, and version "
                    f"{edition.version} is in force; give this node the class that the others have"
                )
            if lacking := own.lacks(edition):
                raise UnfitMachine(
                    f"the class of the machine {name} is too old, or has lost something: it lacks {listed(lacking)}, which "
                    f"the cluster's data may need; put that back, even if you use it no more. {_AFRESH}"
                )
            if isinstance(machine, Adapter) and (required := machine.unfit_for(edition)):
                raise UnfitMachine(
                    f"the class of the machine {name} needs a default for what is new, since the cluster's data lacks "
                    f"it: {listed(required)}. {_AFRESH}"
                )

    def check_log(self, entries: Iterable[Entry], level: int) -> None:
        """Raise `UnfitMachine` now if it would be raised while entries are applied; they begin at a feature level."""
        known = self.in_force
        for entry in entries:
            name = _machine_of(entry)
            if name == featurelevel.MACHINE:
                raised, editions = featurelevel.read_all(_decode_batch(entry.data).commands)
                known, level = merged(known, editions), max(level, raised)
                self.require(known)
            elif name and name not in self._mounted and level < featurelevel.OWN_MACHINES:
                raise not_mounted(name, f"entry {entry.index} of the log is for")


def _machine_of(entry: Entry) -> str:
    """Return the machine of an entry; empty if it is no batch of commands, which `Machines` answers by itself."""
    try:
        return _decode_head(entry.data).machine if entry.kind == EntryKind.COMMAND else ""
    except (msgspec.MsgspecError, ValueError):
        return ""
