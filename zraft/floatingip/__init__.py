"""The bundled script ``zraft-floating-ip``, which keeps an IP address on the leader. For Linux, with iproute2.

The script is an ordinary hook, and the node knows nothing of it. Each failover waits for its start, so this package
loads only the standard library, `zraft.errors` and `zraft.system`.

1. `script`: the program, and why two hosts do not have the address at once.
2. `address`: finds the interface, and adds and removes the address.
3. `zraft.system.neighbours`: asks the network for the address, and announces it.
"""
