"""The programs that run the hooks of a node: the guard, and one keeper per hook.

Both must start fast, and must work after the node has died. So this package loads nothing but the standard library and
`zraft.system`. The one exception is `notices`, which needs ZeroMQ: the guard loads it later, once it knows the peers of
its node.

Read in this order:

1. `guard`: the program of the guard, and what it guarantees. `guard_loop` is its event loop, and `watchdog` finds a
   node that hangs under systemd.
2. `protocol`: the messages between node, guard and keeper.
3. `run_queue`: which run is next, without I/O. The simulator runs it too.
4. `script_lease`: deadlines and secrets of script leases, and the cleanup after them.
5. `executor` carries out the actions of that queue; `keeper_process` is its handle of a keeper.
6. `keeper`, `keeper_loop` and `run`: the program of a keeper, its event loop, and the hook that it runs. `output`
   limits what that prints.
7. `spawn` and `children`: how processes are started and watched. `zraft.system.process_tree` ends them.
8. `reports`, `lock` and `notices`: reports to the node, the lock between two guards, and notices to the peers.
   `held_lines` keeps the output of hooks whose node has died. `strays` ends what a killed keeper has left.
9. `command`: the program that guards a ``-- CMD`` of the command line.
"""
