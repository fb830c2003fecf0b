"""The sockets of a node, and what may be at their other end. What a message means belongs in `zraft.replica`.

* `connections`: opens everything in this package.
* `transport`: the ROUTER sockets for peers and clients, and the PUB socket for events.
* `peers`: the DEALER sockets to the members. `heartbeats` adds a second one to each, and `claimants` connects to
  addresses outside the membership.
* `callers`, `admission`: identify and authorize the clients of an encrypted port.
* `connection_limit`: keeps clients from using up the open files.
* `joins`: lets new nodes in.
* `other_clusters`, `name_watch`: notice foreign or duplicate nodes at the cluster's addresses.
* `member_file`: records the addresses of the members.
"""
