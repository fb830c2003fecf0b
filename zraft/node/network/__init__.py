"""The sockets of a node, and who may be at their other end. What a message means belongs in `zraft.replica`.

`transport` has the ROUTER sockets and the PUB socket; `peers`, `heartbeats` and `claimants` have the DEALER sockets.
`callers`, `admission`, `joins` and `connection_limit` let clients and new nodes in. `other_clusters` and `name_watch`
notice strangers at the cluster's addresses, and `member_file` records those addresses. `connections` opens all this.
"""
