"""The users' machines of a node: the schemas of their classes, and the enabled schemas.

Each node *offers* a `Schema` for each of its machines: the version of the class, and the names of its parts (see
`zraft.machines.schemas`). The leader *enables* what all members offer, by an entry in the log (see `feature_level`).

A machine that is not enabled gets no commands, observes nothing, and is in no snapshot. What is enabled stays so, since
the log and the snapshots may need it. A node that lacks any of it stops.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from typing import Any

import msgspec

from zraft.errors import UnfitMachine
from zraft.machines import feature_level, reset
from zraft.machines.classes import is_adapter
from zraft.machines.failures import refusal_answer
from zraft.machines.machine import Observer, StateMachine, schema_not_enabled
from zraft.machines.registry import DESCRIBERS
from zraft.machines.schemas import AS, AS_DEFAULT, AS_VARYING, CHECKS, LIMITS_OF, is_partial, missing_from
from zraft.machines.user.chunks import restore
from zraft.raft.types import Entry, EntryKind, Schema, Schemas
from zraft.text import one_line
from zraft.wire.requests import Batch, BatchHead, MachineView
lazy from zraft.machines.replicated.adapter import Adapter
lazy from zraft.machines.replicated.narrowing import packed, unpacked
lazy from zraft.machines.replicated.unsteady import Finding

THE_MACHINE = "the machine"
"""In a refusal, the name of a machine as a whole; the names of a schema stand for its parts."""
WAITS = refusal_answer(schema_not_enabled(THE_MACHINE))
"""The answer to any call of a machine that is not enabled."""
NAMES_SHOWN_MAX = 4
_OLD_DEFAULT = "If that default was computed at the import, write this value as a constant. "
_PARTIAL_DEFAULT = "A secret or long default is not shown in full; take it from the earlier class. "
_AFRESH = "If the data may go, start without it, as with zraft cluster up --fresh and your --machine"


_decode_head = msgspec.msgpack.Decoder(BatchHead).decode
_decode_batch = msgspec.msgpack.Decoder(Batch).decode


def schema_of(machine: StateMachine) -> Schema:
    """Return the schema of a user's machine. In a class with four methods, `version` may also mean something else."""
    if is_adapter(machine):
        return machine.schema
    version = getattr(type(machine), "version", 1)
    return Schema(version if type(version) is int and 1 <= version < 1 << 63 else 1)


def common(schemas: Iterable[Schema], enabled: Schema | None, replayed: set[str]) -> Schema:
    """Return the schema that `schemas` have in common.

    `replayed` has the fields and arguments whose default is computed at import, and which a replay of the log may use.

    A field that is new since `enabled` is left out while the nodes have different defaults for it, because each node
    would fill its stored records with its own default.
    """
    given = list(schemas)
    shared = _combined(given, min, set.intersection)
    if any(name.startswith(LIMITS_OF) and not name.endswith(AS + "{}") for name in shared.extras):
        shared = msgspec.structs.replace(shared, extras=tuple(sorted((*shared.extras, CHECKS))))
    if enabled is None:
        return lasting(shared, replayed)
    if shared == enabled:
        return shared
    # A name such as "Order.price as int" has its field before `AS`, and its record class before the dot.
    with_differing_defaults = {
        name.partition(AS)[0] for each in given for name in each.all_names - shared.all_names if AS_DEFAULT in name
    }
    enabled_records = {name.partition(AS)[0].rpartition(".")[0] for name in enabled.all_names}
    new_fields = {name for name in shared.all_names - enabled.all_names if name.rpartition(".")[0] in enabled_records}
    postponed = new_fields & with_differing_defaults
    dropped = {name for name in shared.all_names if name.partition(AS)[0] in postponed}
    return lasting(_without(shared, dropped), new_fields | replayed)


def lasting(schema: Schema, needed: Container[str]) -> Schema:
    """Return a schema without the values of defaults that the next import changes, except those `needed` by a replay.

    A node offers them all the same: `common` compares them, and a leader of zraft 0.12 may ask for them.
    """
    varying = (each.removesuffix(AS_VARYING) for each in schema.extras if each.endswith(AS_VARYING))
    prefixes = tuple(each + AS_DEFAULT for each in varying if each not in needed)
    return _without(schema, {name for name in schema.all_names if name.startswith(prefixes)}) if prefixes else schema


def _without(schema: Schema, dropped: set[str]) -> Schema:
    names, details, extras = (
        tuple(name for name in each if name not in dropped) for each in (schema.names, schema.details, schema.extras)
    )
    return msgspec.structs.replace(schema, names=names, details=details, extras=extras)


def merged(known: Schemas, more: Schemas) -> Schemas:
    """Return the union of two sets of schemas, with the higher version of each machine, and the limits of `more`."""
    return known | {name: _extended(known.get(name, each), each) for name, each in more.items()}


def _extended(known: Schema, more: Schema) -> Schema:
    limited = tuple(name.partition(AS)[0] + AS for name in more.extras if name.startswith(LIMITS_OF))
    replaced = {name for name in known.extras if name.startswith(limited)}.difference(more.extras)
    return _combined([_without(known, replaced), more], max, set.union)


def _combined(schemas: list[Schema], pick: Callable[[list[int]], int], join: Callable[..., set[Any]]) -> Schema:
    """Return the union or the intersection of schemas: `join` combines their names, and `pick` their versions."""
    if all(each == schemas[0] for each in schemas):
        return schemas[0]
    # A schema has its names in three groups. Each combined name goes into the first group whose `join` has it.
    names = join(*(set(each.names) for each in schemas))
    all_names = join(*(set(each.all_names) for each in schemas))
    annotations = packed(join(*(unpacked(each.annotations) for each in schemas)))
    names_and_details = join(*(set(each.names + each.details) for each in schemas))
    basic, details, extras = (
        tuple(sorted(each)) for each in (names, names_and_details - names, all_names - names_and_details)
    )
    return Schema(pick([each.version for each in schemas]), basic, details, annotations, extras)


def listed(names: list[str]) -> str:
    """Return some of the names of a schema, for people."""
    more = f" and {len(names) - NAMES_SHOWN_MAX} more" if len(names) > NAMES_SHOWN_MAX else ""
    return one_line(", ".join(names[:NAMES_SHOWN_MAX])).replace(AS_DEFAULT, " with") + more


def not_mounted(name: str, holder: str) -> UnfitMachine:
    """Return the error of a node that lacks a machine.

    `holder` begins the sentence, and says what needs the machine.
    """
    return UnfitMachine(
        f"{holder} the state machine {name!r}, which this node does not have; mount it here as on the other nodes "
        f"(machines, in the configuration, or zraft cluster up --machine). {_AFRESH}"
    )


class OwnMachines:
    """The users' machines among all machines of a node."""

    def __init__(self, machines: Mapping[str, StateMachine]) -> None:
        self._mounted = set(machines)
        self._machines = {name: each for name, each in sorted(machines.items()) if name not in DESCRIBERS}
        self.offered: Schemas = {name: schema_of(each) for name, each in self._machines.items()}
        """The schemas of their classes on this node."""
        self.enabled: Schemas = {}
        """The schemas that the cluster has enabled; part of the replicated state.

        The dict is replaced, never changed.
        """
        self.classes = {name: each for name, each in self._machines.items() if is_adapter(each)}
        """Those that are `Replicated` classes."""
        self.ungated = frozenset(self._machines.keys() - self.classes.keys())
        """Old data: the machines that also work below `feature_level.OWN_MACHINES`, as in older versions.

        So they may have data before that level.
        """

    def version(self, name: str) -> int:
        """Return the enabled version of a machine."""
        schema = self.enabled.get(name)
        return 1 if schema is None else schema.version

    def replayed(self, name: str) -> set[str]:
        """Return the `Offer.replayed` of a machine."""
        return self.classes[name].offer.replayed if name in self.classes else set()

    def refused_defaults(self, name: str) -> list[Finding]:
        """Return the varying defaults whose commands a leader refuses; see `Offer.refused_defaults`."""
        return self.classes[name].offer.refused_defaults(self.enabled.get(name)) if name in self.classes else []

    def refusals(self, name: str) -> list[str]:
        """Return why a leader does not enable its class; see `Offer.refusals`."""
        return self.classes[name].offer.refusals(self.enabled.get(name)) if name in self.classes else []

    def waits(self, name: str, level: int) -> bool:
        """Return whether `name` is a user's machine that is not enabled at `level`, or is unknown on this node."""
        # A machine that is mounted but not offered is a built-in one.
        if name in self.enabled or (name in self._mounted and name not in self.offered):
            return False
        return level >= feature_level.OWN_MACHINES or name not in self.ungated

    def views(self) -> dict[str, MachineView]:
        """Return the machines for the status of the node."""
        return {
            name: MachineView(each.version, self.version(name) if name in self.enabled else None)
            for name, each in self.offered.items()
            if name != reset.MACHINE
        }

    def add(self, schemas: Schemas, before: int, level: int) -> None:
        """Enable more schemas, at an entry that raises the feature level from `before`; raises as `require` does."""
        self.replace(merged(self.enabled, schemas))
        if before < feature_level.OWN_MACHINES <= level:
            self.forget_observations()

    def replace(self, schemas: Schemas) -> None:
        """Make `schemas` the only enabled schemas; raises as `require` does."""
        self.require(schemas)
        before = self.enabled
        self.enabled = schemas
        for name, schema in schemas.items():
            if name in self.classes and schema != before.get(name):
                self.classes[name].follow(schema, is_first=name not in before)

    def forget_observations(self) -> None:
        """Empty the observers that are not enabled.

        What they have observed so far may differ between nodes, because some may have mounted them later.
        """
        for name, machine in self._machines.items():
            if name not in self.enabled and isinstance(machine, Observer):
                restore(name, machine, ())

    def require(self, schemas: Schemas, before: Schemas | None = None) -> None:
        """Raise `UnfitMachine`, with the fix, unless this node can run these schemas.

        `before` has the schemas that precede them in the log; by default the enabled ones.
        """
        for name, schema in schemas.items():
            if name not in self._machines:
                raise not_mounted(name, "the cluster uses")
            machine = self._machines[name]
            own = self.offered[name]
            if own.version < schema.version:
                raise UnfitMachine(
                    f"the class of the state machine {name} is too old: it has version {own.version}, and version "
                    f"{schema.version} is enabled; give this node the class that the others have"
                )
            if lacking := missing_from(own, schema):
                if any(map(is_partial, lacking)):
                    advice = _PARTIAL_DEFAULT
                elif any(AS_DEFAULT in each for each in lacking):
                    advice = _OLD_DEFAULT
                else:
                    advice = ""
                raise UnfitMachine(
                    f"the class of the state machine {name} is too old, or has lost something: it lacks"
                    f" {listed(lacking)}, which the cluster's data may need;"
                    f" put that back, even if you use it no more. {advice}{_AFRESH}"
                )
            if is_adapter(machine):
                _require_fit(name, machine, schema, (before or self.enabled).get(name, Schema()))

    def check_log(self, entries: Iterable[Entry], level: int) -> None:
        """Raise `UnfitMachine` now if applying these entries would raise it.

        `level` is the feature level before them.
        """
        known = self.enabled
        for entry in entries:
            name = _machine_of(entry)
            if name == feature_level.MACHINE:
                raised, schemas = feature_level.read_all(_decode_batch(entry.data).commands)
                before = known
                known = merged(known, schemas)
                level = max(level, raised)
                self.require(known, before)
            # Old data: below level 5, an entry is the only sign that the log needs a user's machine.
            elif name and name not in self._mounted and level < feature_level.OWN_MACHINES:
                raise not_mounted(name, f"entry {entry.index} of the log is for")
        for name, machine in self.classes.items():  # A field that was enabled earlier is not judged again.
            check_additions(name, machine, known.get(name, Schema()))

    def warnings(self) -> list[str]:
        """Return which classes hold values that do not come back the same, or have flaws or defaults that vary."""
        texts = [
            (name, each.text)
            for name, own in self.classes.items()
            for each in (own.flat_warning, own.doubt_warning, own.validator_warning)
        ]
        texts += [(name, text) for name, own in self.classes.items() for text in own.offer.warnings]
        return [one_line(f"the state machine {name} {text}") for name, text in texts if text]


def _require_fit(name: str, machine: Adapter, schema: Schema, before: Schema) -> None:
    """Raise `UnfitMachine` if a class has all names of a schema, but its defaults or annotations do not fit it."""
    if lost := machine.offer.lost_defaults(schema, before):
        raise UnfitMachine(
            f"the class of the state machine {name} has a default that varies, and a replay of the log needs the first"
            f" value: {listed(lost)}; write this value into the class as a constant of the annotated type. {_AFRESH}"
        )
    if narrowed := machine.offer.narrowed(schema):
        raise UnfitMachine(
            f"the class of the state machine {name} has a narrower type annotation, or another type: it lacks"
            f" {listed(narrowed)}, which the cluster's data may need;"
            f" keep the old annotation, or keep it first in a union, or add a new field or argument. {_AFRESH}"
        )
    if required := machine.offer.without_default(schema):
        raise UnfitMachine(
            f"the class of the state machine {name} needs a default for what is new, since the cluster's data lacks "
            f"it: {listed(required)}. {_AFRESH}"
        )


def check_additions(name: str, machine: Adapter, schema: Schema) -> None:
    """Raise `UnfitMachine` if a class has gained a table of SQLModel, or a varying default, since `schema`."""
    if tables := machine.offer.tables(schema):
        raise UnfitMachine(*(f"the state machine {name} cannot store {each}" for each in tables))
    if varying := machine.offer.varying(schema):
        raise UnfitMachine(
            f"the class of the state machine {name} has a new field whose default differs from call to call, so nodes"
            f" would diverge: {listed(varying)}; give it a constant default such as None, and set it by a command"
        )


def check_for_new_cluster(name: str, machine: StateMachine) -> None:
    """Raise `UnfitMachine` if a cluster without data would refuse a machine."""
    if is_adapter(machine):
        check_additions(name, machine, Schema())
        if refused := machine.offer.refusals(None):
            raise UnfitMachine(*(f"the state machine {name} {each}" for each in refused))


def _machine_of(entry: Entry) -> str:
    """Return the machine of an entry; empty if it is no batch of commands, which `Machines` answers by itself."""
    try:
        return _decode_head(entry.data).machine if entry.kind == EntryKind.COMMAND else ""
    except msgspec.MsgspecError, ValueError:
        return ""
