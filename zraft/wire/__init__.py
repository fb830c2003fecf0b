"""What travels between processes: messages between nodes, requests of clients, and events.

A node has three sockets. Other nodes send it the messages of `zraft.raft.messages` (ROUTER and DEALER sockets), and
clients send it requests (ROUTER and DEALER). It publishes events about itself (XPUB and SUB).

Reading order:

1. `codec`: how a message becomes frames, with a header and a checksum, and the list of all kinds of messages.
   `decoding`: how threads decode to a type.
2. `requests`: what clients can ask a node, and what it replies.
3. `counters`: what a node counts about itself.
4. `events`: what a node publishes, and the data of each kind of event. `confidential`: what not every key may see.
5. Further messages: `scriptlease` has the log entries of the script lease, and the notices that prove its end. With
   `comparison` nodes compare their states, with `moves` a member changes its address, and `generations` tell a
   recovered cluster from the old one. With `query_watch` a client waits for another answer to a query.
6. `sockets`: the only place where sockets are made; their options, binding, and sending without blocking.
7. `poller` and `waiting`: how a node waits for its sockets, and how a client does.
8. `names` and `addressing`: the addresses of a host, and whether a connection has reached the node that it
   is meant for.
9. `link` and `subscription`: how a client asks one node, and how it receives its events.
10. `authenticator` and `handshakes`: whom an encrypted port lets in, and what the other end does if it is refused.

Four modules hold rules or words, and no messages of their own. They are here because nodes and clients must agree on
them, and neither may import the other. `fitness` decides which node may run the leader script, and `readiness` when a
run of it is ready. `splitbrain` and `slowness` have what both tell the operator. `sides`, `voters` and `voter_count`
interpret the statuses of several nodes.

Field names and the order of fields are part of the protocol. Nodes, clients and guards of different versions can talk
to each other, so new fields are only appended, with defaults.
"""
