"""What travels between processes: messages between nodes, requests of clients, and events.

A node has three sockets. Other nodes send it the messages of `zraft.raft.messages` (ROUTER and DEALER sockets), and
clients send it requests (ROUTER and DEALER). It publishes events about itself (XPUB and SUB).

Reading order:

1. `codec`: how a message becomes frames, with a header and a checksum, and the list of all kinds of messages.
   `decoding`: how to decode to a type safely in several threads.
2. `requests`: what clients can ask a node, and what it replies.
3. `counters`: what a node counts about itself.
4. `events`: what a node publishes. `event_types` has the data of each kind of event, and `event_reading` decodes it.
   `confidential`: texts that not every client key may see. `hook_output` removes what hooks have printed.
5. `script_lease`: the log entries of the script lease, and the notices that prove its end. `job_stop`: the entries that
   stop and start the job. `last_stop`: what a node has heard about the job's last stop. `power_off`: what a leader with
   a power-off hook reports.
6. Further messages: with `comparison` nodes compare their states, with `moves` a member changes its address, and
   `generations` tell a recovered cluster from the old one. With `query_watch` a client waits until the answer to a
   query changes.
7. `sockets`: the only place where sockets are made; their options, binding, and sending without blocking.
8. `poller` and `waiting`: how a node waits for its sockets, and how a client does.
9. `names` and `addressing`: how host names are resolved, and whether a connection has reached the right node.
10. `link` and `subscription`: how a client asks one node, and how it receives its events.
11. `authenticator` and `handshakes`: which keys an encrypted port accepts, and what the other end does if it is
    refused.

The other modules hold rules or texts, and no messages of their own. They are here because nodes and clients must agree
on them, and neither may import the other:

* `fitness` decides which node may run the job, `readiness` when a run of it is ready, and `script_exit` whether a run
  of a hook has failed. `run_record` is what a node says of its runs of the job, and `endings` why a run has ended.
* `split_brain`, `slowness` and `transfer_words` have texts that both show to the operator.
* `sides`, `voters` and `voter_count` interpret the statuses of several nodes.

Field names and the order of fields are part of the protocol. Nodes, clients and guards of different versions can talk
to each other, so new fields are only appended, with defaults.
"""
