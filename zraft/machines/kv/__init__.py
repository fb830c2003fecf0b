"""The key-value store.

1. `commands`: its commands and queries, and their results.
2. `store`: the state machine.
3. `keyspace`: the entries, in the order of their keys (`sortedkeys`), and with their leases.

From feature level 1 on, there are also:

4. `history`: what entries were before, and which keys each revision has changed.
5. `ranges`, `transactions` and `changes`: how ranges are read, transactions carried out, and changes found.
6. `rehearsal`: whether a transaction stays within its limits.
"""
