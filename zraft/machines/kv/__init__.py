"""The key-value store.

1. `commands`: its commands and queries, and their results.
2. `store`: the state machine.
3. `keyspace`: the entries, in the order of their keys (`sorted_keys`), and with their leases and `deadlines`.

From feature level 1 on, there are also:

4. `history`: what entries were before, and which keys each revision has changed.
5. `views`: the entries as they are, as they were, or as a transaction would leave them.
6. `ranges`, `transactions` and `changes`: how ranges are read, transactions carried out, and changes found.
7. `branches` and `cost_estimate`: whether a transaction is well formed, and whether it stays within its limits.
8. `range_index`: which watches a change concerns.
9. `confinement`: whether a client's role and prefix allow a command or query.

All that may take long is `zraft.machines.work.Work`. While it pauses, nothing else reads or changes the store.
"""
