"""A user's class as a state machine: its fields are the state, and its marked methods the commands and queries.

1. `base`: what the user writes: `Replicated`, `command`, `query`. `calls` has their types.
2. `reading` finds these in a class, and `checks` its mistakes. `hints` knows which types can be stored.
3. `interface`: the methods of a class, and how their arguments and results travel. Clients and nodes both use it.
4. `adapter`: the `StateMachine` that a node makes of the class. With `sharing`, its snapshots keep one object one.
"""
