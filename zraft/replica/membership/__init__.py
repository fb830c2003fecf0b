"""Which process counts as a member. The rules for changing the voters belong in `zraft.raft`.

`addresses`, `addressee` and `moves` tie a member to its address. `autopilot` adds and removes identical replicas.
`generations`, with `generation_rule` and `last_write`, keeps old nodes out after a recovery. `forks` notices a log that
has forked within one generation. `foundings` keeps empty nodes from replacing the cluster's data.
"""
