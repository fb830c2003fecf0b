"""A user's class as a state machine: its fields are the state, and its marked methods the commands and queries.

1. `base`: what the user writes: `Replicated`, `command`, `query`. `calls` has their types.
2. `reading` finds these in a class, and `checks` its mistakes. `typeinfo`, `annotations`, `family` and `models` know its types.
3. `codec`: brings a value back the same, or refuses it. `legacy` is the codec of older clients, logs and snapshots.
4. `interface`: the methods of a class, and how their arguments travel; `answers` has the way back. Clients and nodes use both.
5. `offer`: the edition of a class, in `names`. With `narrowing` and `defaults` it judges a change of the class.
6. `adapter`: the `StateMachine` that a node makes of the class; with `snapshots`, `querytime` and `flatwarning`.
7. `shell`: what a node does for ``zraft machine``.
"""
