"""etcd's v3 API, over gRPC and as JSON, on the gateway's one port.

Reading order:

``messages.proto``
    The messages. `messages_pb2` is generated from it.
`service`, `member`, `failures`, `fields`
    How a method is declared, the node for which it answers, etcd's errors, and its forms of keys and entries.
`kv`, `watch`, `lease`, `lock`, `election`, `cluster`, `maintenance`, `auth`, `health`
    One module for each service, as functions from message to message. `lock_queue` is what locks and elections share,
    `grants` creates leases, and `ranges` reads page by page. `backlogs` bounds the changes that are buffered for
    watches, `read_ahead` batches their requests, and `alarms` is what `maintenance` reports.
`api`, `leadership`
    What holds for every call: rights, limits, deadlines, errors, and the check for a leader.
`over_json`, `json_text`
    The API as JSON.
`over_grpc`, `framing`, `http2`, `authority`
    The API over gRPC: calls, their messages and status, and the streams of HTTP/2.
"""
