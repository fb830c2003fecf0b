"""etcd's v3 API, over gRPC and as JSON, on the gateway's one port.

Reading order:

``messages.proto``
    The messages. ``messages_pb2`` is generated from it.
`service`, `member`, `failures`, `fields`
    How a method is declared, the node for which it answers, etcd's errors, and its forms of keys and entries.
`kv`, `watch`, `lease`, `lock`, `election`, `cluster`, `maintenance`, `auth`
    One module for each service, as functions from message to message. `line` is what locks and elections share, and
    `alarms` what `maintenance` reports.
`api`
    What holds for every call: rights, limits, and errors.
`overjson`, `overgrpc`, `tunnel`, `gathering`
    The two encodings. grpcio has a socket of its own, to which a tunnel leads each connection that speaks HTTP/2.
"""
