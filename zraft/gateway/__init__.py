"""The gateway: serves a cluster over HTTP, so that browsers, programs and metrics tools need no zraft client.

It is a process of its own, so no request can delay a heartbeat. It keeps no state, and asks the cluster for everything.
A gateway *speaks for* one node, or for whichever node leads: its status, probes and metrics are about that node.

Starting:

* `server` runs the gateway. `settings` has its options, and `variables` its environment variables.
* `waiting_room` answers at the port while the gateway waits for its cluster.

The way of a request, from the socket inwards:

* `accepted` counts the connections, and checks their timeouts.
* `accounts` decides whether a gateway without users trusts a connection.
* `tls_connection` encrypts a connection, with the certificates that `tls` loads.
* `connection` speaks HTTP/1.1. It sees the first bytes, and hands a gRPC connection over to `etcd`.
* `access` decides who may do what. `logins` authenticates the `users`, and `credentials` reloads the users file and the
  certificates.
* `limits` bounds the size of a request body, and the time that it may take.
* `budget` bounds the memory of all answers, and `answers` applies that to HTTP/1.1.
* `app` assembles the routes.

What is served:

* `etcd` is etcd's API, `rest` the REST API, and `ui` the live page, whose static files are in the folder `pages`.
* `probes` has the health checks, `metrics` the Prometheus metrics, and `documentation` Swagger UI.

What the routes share:

* `backend` sends requests to the cluster, and `dependencies` passes it to a route.
* `shared` merges equal concurrent requests to the cluster into one.
* `problems` turns errors into answers, and `streaming` has the headers of streamed answers.
"""
