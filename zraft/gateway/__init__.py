"""The gateway: speaks HTTP for a cluster, so that browsers, programs and metrics tools need no client of zraft.

It is a process of its own, so no request can delay a heartbeat. It keeps no state: `backend` asks the cluster for
everything. `server` runs it. `accepted` counts connections, `tls_connection` encrypts them, and `connection` speaks
HTTP/1.1. `access` decides who may do what, with the files of `credentials`. `app` lists what there is under which path,
and `budget` bounds the memory of all answers.

The same port speaks etcd's API, which is the package `etcd`. `connection` sees the first bytes of each connection, and
hands one of gRPC over.
"""
