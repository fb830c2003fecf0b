"""Replicated state: the interface of a state machine, client sessions, and the built-in state machines.

Read these modules first:

1. `machine`: the interface of a state machine, and why it must be deterministic.
2. `state`: how committed entries are applied, each client command exactly once. `snapshot_format`: how all of
   it is saved.
3. `kv`: the key-value store, the simplest built-in machine that takes commands.
4. `work` and `quota`: how a long request pauses, and how much the machines may hold.

`registry` lists the machines of a node. Beside `kv`, the built-in ones are `keys` (of clients), `history` (of leaders),
`catalog` (Kafka-like metadata) and `escort` (a moving formation of nodes). Clients use only the `commands` module of
each machine, and `records` of the catalog.

For the user's machines:

* `user` imports them, and reports their mistakes. `failures` and `error_text` turn their exceptions into an answer that
  is the same on all nodes; `validation_errors` removes the inputs from those of pydantic.
* `replicated` makes a state machine of a class with marked methods. `classes` and `snapshot_marks` recognise such
  machines and their snapshots, without importing that package.
* `reset` empties them between two tests, for the pytest plugin.

For all machines:

* `session_table` has the newest answers to each client.
* `feature_level` and `schemas` say which versions of zraft and of a class are enabled.
* `digest` lets nodes compare their states.
* `old_data` has, or lists, the code that only opens the data of earlier releases.
* `leap` says where numbers continue after a recovery or a restore.
"""
