"""The gateway: speaks HTTP for a cluster, so that browsers, other programs and tools for metrics need no client of zraft.

It is a process of its own, so no request can delay a heartbeat. It keeps no state: `backend` asks the cluster for everything. `server` accepts
connections, `connection` limits them, `access` decides who may do what, and `app` lists what there is under which path.

The same port speaks etcd's API, which is the package `etcd`. `connection` sees the first bytes of each connection, and hands one of gRPC over.
"""
