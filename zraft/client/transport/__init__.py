"""Sends the calls of a client to the right node, and retries them.

1. `session` numbers the batches, so that a retry is not applied twice. It uses `batches`, `watched_queries`, `retries`
   and the error messages of `failures`.
2. `route` chooses the node to ask, and `setbacks` says why a node has not served a request. `topology` and `own_nodes`
   know the nodes and their endpoints.
3. `event_loop` has the sockets, and `connection` chooses the thread that serves them. `keepalive` renews leases.

Outside the session, `leader_request` asks the leader, and `status` asks all nodes, over `kept_channels`.
"""
