"""Sends the calls of a client to the right node, and retries them.

1. `session` numbers the batches, so that a retry is not applied twice. It uses `batches`, `watchedqueries`, `retries`
   and the error messages of `failures`.
2. `route` chooses the node to ask. `topology` and `ownnodes` know the nodes and their endpoints.
3. `eventloop` has the sockets, and `connection` chooses the thread that serves them. `keepalive` renews leases.

Outside the session, `leaderrequest` asks the leader, and `status` asks all nodes, over `keptchannels`.
"""
