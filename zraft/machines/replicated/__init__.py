"""A user's class as a state machine: its fields are the state, and its marked methods the commands and queries.

1. `base`: what the user writes: `Replicated`, `command`, `query`. `calls` has their types.
2. `reading` finds these in a class, and `checks` validates it. `type_info`, `annotations`, `family` and `models`
   inspect its types. `limits` checks pydantic's limits on arguments, and `validators` runs its validators.
   `kept` finds the records that `Any` keeps.
   `deferred` deals with annotations and imports that Python evaluates late, and `real_time` with frozen clocks.
3. `codec`: the *exact* codec, which round-trips a value or refuses it. The *legacy* codec of old logs and snapshots
   is in `zraft.machines.old_data`.
4. `interface`: the methods of a class, and how their arguments are encoded; `answers` encodes results and exceptions.
   Clients and nodes use both.
5. `offer`: derives the schema of a class, in the words of `names`. With `narrowing` and `defaults` it checks whether a
   changed class is compatible. `unsteady` finds defaults that vary, in the `source` of the class.
   `flaws` finds the other mistakes that are refused only in what is new to the cluster, with the help of `generics`.
6. `adapter`: the `StateMachine` that a node makes of the class. `snapshots` has the format of its snapshots,
   `query_time` notices queries that read the time, `default_dicts` undoes their reads of missing keys, and
   `flat_warning` collects its warnings.
7. `shell`: what a node does for ``zraft machine``.

Terms that all of these use:

* A *record* is an object with named fields: a Struct, a dataclass, or a model of pydantic or attrs.
* A record is *flattened* if it is stored as a plain dict, because neither an annotation nor a module of the user names
  its class.
* A *schema* lists the commands, fields and types of a class as short phrases; see `zraft.machines.schemas`. Each node
  offers the schema of its own class, and the cluster *enables* what all nodes offer.
* A field is *left out* of answers and snapshots while this node has it, but it is not enabled yet.
* A *doubt* is an iterator, function or cache in the state, of which the codec cannot tell whether it round-trips.
"""
