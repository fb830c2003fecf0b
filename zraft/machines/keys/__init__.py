"""The keys of clients: who may use an encrypted cluster, and for what; from feature level 4 on.

`commands` has the records and commands, `store` the state machine, and `rights` the table of who may send what.
`zraft.replica.requests.access` applies that table to each connection and request.
"""
