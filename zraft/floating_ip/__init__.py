"""The bundled program ``zraft-floating-ip``, which keeps IP addresses on the leader. For Linux, with iproute2.

The program is an ordinary hook, except for a pipe on which it reports. While it runs as the leader hook, it is the
*address holder*. Each failover waits for its start, so this package loads only the standard library, `zraft.errors` and
`zraft.system`.

1. `script`: the program, and why two hosts do not have an address at once. `command_line` reads its arguments.
2. `holder`: adds, renews and announces the addresses; `address`: one address, its interface, and the calls of ``ip``.
   `address_error` keeps a mistake apart from its advice.
3. `service`: the user's command, which runs while the addresses are there. `reports` tells the node of it.
4. `watch`: how a node sees its links and addresses, for its fitness and its status.
5. `zraft.system.neighbours`: asks the network for addresses, and announces them.
"""
