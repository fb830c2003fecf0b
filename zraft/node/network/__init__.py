"""The sockets of a node, and who may be at their other end. What a message means belongs in `zraft.replica`.

`transport` has the ROUTER sockets and the PUB socket; `peers`, `heartbeats` and `claimants` have the DEALER sockets.
`callers`, `admission`, `joins` and `connectionlimit` let clients and new nodes in. `otherclusters` and `namewatch`
notice strangers at the cluster's addresses, and `memberfile` records those addresses. `connections` opens all this.
"""
