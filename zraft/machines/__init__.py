"""Replicated state: the interface of a state machine, client sessions, and the built-in state machines.

Read these modules first:

1. `machine`: the interface of a state machine, and why it must be deterministic.
2. `state`: how committed entries are applied, each client command exactly once. `snapshotformat`: how all of
   it is saved.
3. `kv`: the key-value store, the simplest built-in machine that takes commands.
4. `work` and `quota`: how a long request pauses, and how much the machines may hold.

Clients use only the `commands` module of each machine, and `records` of the catalog. `registry` lists the
built-in machines and loads those that the configuration names. The package `user` imports these, and names their
mistakes. `replicated` makes a state machine of a class with marked methods. `featurelevel` and `user.versions`
say what is enabled.
"""
