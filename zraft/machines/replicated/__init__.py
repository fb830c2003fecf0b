"""A user's class as a state machine: its fields are the state, and its marked methods the commands and queries.

1. `base`: what the user writes: `Replicated`, `command`, `query`. `calls` has their types.
2. `reading` finds these in a class, and `checks` validates it. `typeinfo`, `annotations`, `family` and `models` inspect
   its types.
3. `codec`: the *exact* codec, which round-trips a value or refuses it. `legacy` is the codec of older clients, logs and
   snapshots.
4. `interface`: the methods of a class, and how their arguments are encoded; `answers` encodes results and exceptions.
   Clients and nodes use both.
5. `offer`: derives the schema of a class, in the words of `names`. With `narrowing` and `defaults` it checks whether a
   changed class is compatible. `unsteady` finds defaults that vary, in the `source` of the class.
6. `adapter`: the `StateMachine` that a node makes of the class; with `snapshots`, `querytime` and `flatwarning`.
7. `shell`: what a node does for ``zraft machine``.
"""
