"""The node's side of running a hook safely. The guard itself is in `zraft.hooks.guard`.

1. `guard_process`: the node's handle of its guard. It decodes the reports into the structs of `guard_reports` and
   `holder_reports`.
2. `address_order`: adapts the order for a hook that holds floating IPs.
3. `foreign_processes` finds processes of a hook that the guard could not kill.
4. `echo` passes the output of hooks to a supervisor.
5. `command_runner` runs the ``-- CMD`` of commands such as ``zraft lock``, under a smaller guard.
"""
